// A guard fences a transaction that synchronous Diesel begins and commits, on PostgreSQL.

use diesel::{Connection, PgConnection, connection::SimpleConnection};
use fence_runtime::{FenceCtx, fenced_job, sqlx::Postgres};

#[fenced_job(lease = "ledger:opening", once = "open")]
async fn open_ledger(ctx: &FenceCtx<Postgres>, url: String) -> anyhow::Result<()> {
    ctx.complete_guarded(async |guard| {
        let guard = guard.sql().to_owned();
        tokio::task::spawn_blocking(move || {
            let mut conn = PgConnection::establish(&url)?; // or take one from your pool
            conn.build_transaction().read_write().run(|conn| {
                conn.batch_execute(&guard)?; // fails if the lease is lost
                conn.batch_execute("INSERT INTO ledger VALUES (0, 1000)")?;
                Ok(())
            })
        })
        .await?
    })
    .await
}
