// From `fence-runtime/docs/transactions.md`.

use fence_runtime::{Error, FenceCtx, FencedTx, Written, terminal_write};
use sqlx::{PgExecutor, Postgres};

async fn oldest_unpaid(db: impl PgExecutor<'_>) -> sqlx::Result<Option<i64>> {
    sqlx::query_scalar("SELECT min(id) FROM invoices WHERE NOT paid").fetch_one(db).await
}

/// Accepts only a fenced transaction. Changing no row is an error.
#[terminal_write]
async fn mark_paid(tx: &mut FencedTx<'_, Postgres>, invoice: i64) -> Result<Written, Error> {
    let paid = "UPDATE invoices SET paid = true WHERE id = $1 AND NOT paid";
    tx.terminal(sqlx::query(paid).bind(invoice)).await
}

async fn pay_one(ctx: &FenceCtx<Postgres>) -> Result<(), Error> {
    ctx.complete(async |tx| {
        if let Some(invoice) = oldest_unpaid(tx.executor()).await? {
            mark_paid(tx, invoice).await?;
        }
        Ok(())
    })
    .await
}
