// A helper and a repository trait that serve both request handlers and jobs.

use anyhow::Result;
use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{Acquire, Postgres, query};

/// This took `&PgPool`. In a job, its transaction is a savepoint.
async fn close_account(db: impl Acquire<'_, Database = Postgres>, id: i64) -> Result<()> {
    let mut tx = db.begin().await?;
    query("DELETE FROM sessions WHERE account = $1").bind(id).execute(&mut *tx).await?;
    query("UPDATE accounts SET closed = true WHERE id = $1").bind(id).execute(&mut *tx).await?;
    Ok(tx.commit().await?)
}

trait Accounts {
    fn close(&self, id: i64) -> impl Future<Output = Result<()>> + Send;
}

/// It borrows the context, so pass it by reference, not in an `Arc`.
struct FencedAccounts<'a>(&'a FenceCtx<Postgres>);

impl Accounts for FencedAccounts<'_> {
    async fn close(&self, id: i64) -> Result<()> {
        self.0.transaction(async |tx| close_account(tx.connection(), id).await).await
    }
}

#[fenced_job(lease = "account:{id}", once = "close")]
async fn close(ctx: &FenceCtx<Postgres>, id: i64) -> Result<()> {
    FencedAccounts(ctx).close(id).await // or pass the adapter to your service's logic
}
