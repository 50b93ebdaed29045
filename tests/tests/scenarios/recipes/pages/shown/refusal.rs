// From `fence-runtime/docs/steps.md`.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{Postgres, query};

enum BankError {
    Refused(String),
    Other(anyhow::Error),
}

#[fenced_job(lease = "payout:{uuid}", once = "pay")]
async fn pay_out(ctx: &FenceCtx<Postgres>, uuid: &str) -> anyhow::Result<()> {
    let sent = ctx.effect("transfer", async |key| match transfer(key).await {
        Ok(receipt) => Ok(Ok(receipt)),
        Err(BankError::Refused(why)) => Ok(Err(why)), // recorded, so every attempt sees it
        Err(BankError::Other(error)) => Err(error),   // such as a timeout: the job is retried
    }).await?;

    let write = match sent {
        Ok(receipt) => query("INSERT INTO receipts VALUES ($1, $2)").bind(uuid).bind(receipt),
        Err(why) => query("INSERT INTO refunds VALUES ($1, $2)").bind(uuid).bind(why),
    };
    ctx.complete(async |tx| tx.terminal(write).await).await?;
    Ok(())
}
