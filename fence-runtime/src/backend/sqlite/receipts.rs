//! Receipts on SQLite.

use sqlx::SqliteConnection;

use super::{Lite, setup::fits};
use crate::{
    backend::{List, Receipts, Statement, Tables, Values, statements},
    error::Error,
};

statements! {
    PRUNE_RECEIPTS = "
        DELETE FROM {receipts} WHERE (lease_name, fence_token, mark) IN (
            SELECT lease_name, fence_token, mark FROM {receipts} WHERE lease_name = $lease
                AND (fence_token = $token OR fence_token < $token - 1) LIMIT $limit)";
}

impl Receipts for Lite {
    const PRUNE_RECEIPTS: Statement = PRUNE_RECEIPTS;

    async fn verify_receipts(conn: &mut SqliteConnection, tables: &Tables) -> Result<(), Error> {
        let key = "lease_name, fence_token, mark";
        fits(conn, &tables.receipts(), key, key).await
    }

    /// The look-up's own BEGIN IMMEDIATE waits for an open transaction.
    fn await_end(_: &Values) -> List {
        List::default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sqlx::{ConnectOptions, Connection, Executor, sqlite::SqliteConnectOptions};

    use super::*;
    use crate::{
        backend::{Driver, Migrations},
        error::ErrorKind,
    };

    #[tokio::test]
    async fn a_file_that_is_locked_is_no_wrong_schema() {
        let file = std::env::temp_dir().join(format!("fence-receipts-{}", std::process::id()));
        let options = SqliteConnectOptions::new().filename(&file).create_if_missing(true);
        let options = options.busy_timeout(Duration::ZERO);
        let tables = Tables::new(Lite::QUOTE, None, "").unwrap();
        let mut conn = options.connect().await.unwrap();
        let missing = Lite::verify_receipts(&mut conn, &tables).await.unwrap_err();
        let mut other = options.connect().await.unwrap();
        let receipts = Lite::MIGRATIONS[1].2;
        other.execute(receipts).await.unwrap();
        Lite::verify_receipts(&mut conn, &tables).await.unwrap();
        // One that has not read yet which tables there are.
        let mut fresh = options.connect().await.unwrap();
        other.execute("BEGIN EXCLUSIVE").await.unwrap();
        let locked = Lite::verify_receipts(&mut fresh, &tables).await.unwrap_err();
        assert_eq!((missing.kind(), locked.kind()), (ErrorKind::Schema, ErrorKind::Database));
        // Windows cannot delete an open file.
        for connection in [conn, other, fresh] {
            connection.close().await.unwrap();
        }
        std::fs::remove_file(file).unwrap();
    }
}
