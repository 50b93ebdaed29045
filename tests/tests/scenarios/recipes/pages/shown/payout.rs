// From `fence-runtime/docs/steps.md`.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres, query, query_scalar};

#[fenced_job(lease = "payout:{id}", once = "pay", backoff = "10s..5m", max_attempts = 5)]
async fn pay_out(ctx: &FenceCtx<Postgres>, bank: Bank, id: i64) -> anyhow::Result<()> {
    let debit = "INSERT INTO ledger SELECT id, cents FROM payouts WHERE id = $1 RETURNING cents";
    let cents: i64 = ctx.step("debit", async |tx| {
        query_scalar(debit).bind(id).fetch_one(tx.executor()).await
    }).await?;

    let receipt = ctx.effect("transfer", async |key| bank.transfer(key, cents).await).await?;

    let paid = query("UPDATE payouts SET receipt = $2 WHERE id = $1").bind(id).bind(receipt);
    ctx.complete(async |tx| tx.terminal(paid).await).await?;
    Ok(())
}

async fn open_payouts(pool: PgPool) -> sqlx::Result<Vec<i64>> {
    query_scalar("SELECT id FROM payouts WHERE receipt IS NULL").fetch_all(&pool).await
}
