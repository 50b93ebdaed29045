//! MySQL and MariaDB.

mod drift;
mod reach;
mod settings;

use fence_runtime::{Error, ErrorKind};
use fence_tests::servers::InnoDb;

use crate::schema::setup::{builder, fixes, nothing_is_left};

async fn migrated(db: &InnoDb) {
    drop(builder(db).migrate().build().await.unwrap());
}

/// The error of `build`, which must contain all of `says`.
async fn refused(db: &InnoDb, says: &[&str]) -> Error {
    let error = builder(db).build().await.map(drop).expect_err(says[says.len() - 1]);
    assert_eq!(error.kind(), ErrorKind::Schema, "{error}");
    for part in says {
        assert!(error.to_string().contains(part), "{part:?} in {error}");
    }
    super::doctor_reports(db, &error).await;
    nothing_is_left(db, says[0]).await;
    error
}

/// As [`fixes`], but the SQL may contain names in backquotes, inside the backquotes of the error.
fn fixes_of(error: &Error) -> Vec<String> {
    let text = error.to_string();
    let Some((_, fix)) = text.split_once("run `") else { return fixes(error) };
    let end =
        fix.find("` and the same").or_else(|| fix.find("` and connect")).or_else(|| fix.rfind('`'));
    vec![fix[..end.unwrap_or(fix.len())].to_owned()]
}
