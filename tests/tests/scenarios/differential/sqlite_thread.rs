//! sqlx's thread for a SQLite connection panics if a cached `SELECT *` gets another column.

use fence_runtime::{Error, ErrorKind, RunError, Work};
use fence_tests::{conformance, jobs::job, parked::HOUR, servers::SqliteDb};

use super::*;

conformance! { on sqlite: a_new_column_causes_one_failure_without_a_timeout }

async fn select_all(ctx: &Ctx<SqliteDb>, is_read: bool) -> Result<(), Error> {
    let query = sqlx::query("SELECT * FROM items");
    if is_read {
        let mut read = ctx.read().await?;
        query.fetch_all(read.executor()).await?;
        return read.close().await;
    }
    ctx.complete(async |tx| Ok(query.fetch_all(tx.executor()).await.map(drop)?)).await
}

/// The next request races with the end of the thread, so each kind has several rounds.
async fn a_new_column_causes_one_failure_without_a_timeout(db: SqliteDb) {
    db.sql("CREATE TABLE items (n int); INSERT INTO items VALUES (1)").await;
    let fence = db.builder(db.pool().clone()).fenced_connections(1).build().await.unwrap();
    for round in 0..20 {
        let run = |key: usize| {
            let selects = job("job", move |ctx| Box::pin(select_all(ctx, round % 2 == 0)));
            fence.run(selects.ttl(HOUR).work(Work::once(key.to_string())))
        };
        run(round).await.unwrap();
        db.sql(format!("ALTER TABLE items ADD COLUMN c{round} int")).await;
        let error = run(round + 1).await.unwrap_err();
        assert!(!error.to_string().contains("no response"), "{error}");
        let is_certain = matches!(&error, RunError::Job(it) if it.kind() == ErrorKind::RolledBack);
        assert!(is_certain && error.to_string().contains("crashed"), "{error}");
    }
}
