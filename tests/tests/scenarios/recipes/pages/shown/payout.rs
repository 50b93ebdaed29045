// From `fence-runtime/docs/steps.md`.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres, query, query_scalar};

#[fenced_job(lease = "payout:{uuid}", once = "pay", backoff = "10s..5m", max_attempts = 5)]
async fn pay_out(ctx: &FenceCtx<Postgres>, bank: Bank, uuid: String) -> anyhow::Result<()> {
    let debit = "INSERT INTO ledger SELECT id, cents FROM payouts WHERE uuid = $1 RETURNING cents";
    let cents: i64 = ctx.step("debit", async |tx| {
        query_scalar(debit).bind(&uuid).fetch_one(tx.executor()).await
    }).await?;

    let receipt = ctx.effect("transfer", async |key| bank.transfer(key, cents).await).await?;

    let paid = query("UPDATE payouts SET receipt = $2 WHERE uuid = $1").bind(&uuid).bind(receipt);
    ctx.complete(async |tx| tx.terminal(paid).await).await?;
    Ok(())
}

async fn open_payouts(pool: PgPool) -> sqlx::Result<Vec<String>> {
    query_scalar("SELECT uuid FROM payouts WHERE receipt IS NULL").fetch_all(&pool).await
}
