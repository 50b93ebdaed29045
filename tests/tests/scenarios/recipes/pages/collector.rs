//! The job whose failure `testing.md` quotes, before and after its fix.

use std::path::Path;

use fence_runtime::{Fence, FenceCtx, fenced_job, testing};
use fence_tests::servers::{TestDb, postgres};
use sqlx::{PgPool, Postgres, query, query_scalar};

const PAGE: &str = include_str!("../../../../../fence-runtime/docs/testing.md");
const UPLOADS: &str = "CREATE TABLE uploads (name text, expires_at timestamptz, is_hidden boolean)";

mod faulty {
    use std::fs::remove_file;

    use super::*;

    include!("collector/job.rs");

    #[tokio::test]
    async fn postgres_the_test_finds_the_cut_that_the_page_names() {
        let db = postgres().await;
        db.sql(UPLOADS).await;
        let folder = tempfile::tempdir().unwrap();
        let failure = the_collector_survives_a_cut(db.pool().clone(), folder.path()).await;
        let cut =
            "cut before write 2: DELETE of `uploads`: the successor could not finish the work";
        let failure = failure.unwrap_err().to_string();
        assert!(failure.contains(cut) && PAGE.contains(cut), "{failure}");
    }
}

mod fixed {
    use std::{io, path::PathBuf};

    use super::*;

    include!("collector/job.rs");

    fn remove_file(path: PathBuf) -> io::Result<()> {
        match std::fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    #[tokio::test]
    async fn postgres_the_test_passes() {
        let db = postgres().await;
        db.sql(UPLOADS).await;
        let folder = tempfile::tempdir().unwrap();
        the_collector_survives_a_cut(db.pool().clone(), folder.path()).await.unwrap();
    }
}
