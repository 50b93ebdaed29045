//! The program of `first_job.md`, without its ten seconds of sleep and in a temporary file.

use std::sync::OnceLock;

use fence_runtime::testing::{Point, takeover};
use fence_tests::servers::{TestDb, sqlite};

include!("shown/first_job.rs");

static URL: OnceLock<String> = OnceLock::new();

/// Replaces the program's import.
struct Duration;

impl Duration {
    fn from_secs(_: u64) -> std::time::Duration {
        std::time::Duration::ZERO
    }
}

/// Replaces the program's import.
struct SqlitePool;

impl SqlitePool {
    async fn connect(_: &str) -> sqlx::Result<sqlx::SqlitePool> {
        sqlx::SqlitePool::connect(URL.get().unwrap()).await
    }
}

#[tokio::test]
async fn a_second_start_and_a_frozen_replica_write_nothing() {
    let db = sqlite().await;
    URL.set(db.url().to_owned()).unwrap();
    for _ in 0..2 {
        tokio::task::spawn_blocking(main).await.unwrap().unwrap();
    }
    assert_eq!(db.int("SELECT count(*) FROM closings WHERE year = 2026").await, 1);

    let fence = db.fence().await;
    let job = || close_books(2027);
    let point = Point::BeforeTransaction(1);
    let (old, new) = takeover(&fence, job(), point, fence.run(job())).await.unwrap();
    assert!(old.unwrap_err().is_lost());
    new.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM closings WHERE year = 2027").await, 1);
}
