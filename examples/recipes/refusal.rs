// Confirms an order, or cancels it if the provider refuses. `confirm` is your call to it.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{Postgres, query};

enum MailError {
    Refused(String),
    Other(anyhow::Error),
}

#[fenced_job(lease = "order:{uuid}", once = "accept")]
async fn accept(ctx: &FenceCtx<Postgres>, uuid: &str) -> anyhow::Result<()> {
    let sent = ctx
        .effect("confirm", async |key| match confirm(key).await {
            Ok(message) => Ok(Ok(message)),
            Err(MailError::Refused(why)) => Ok(Err(why)), // recorded, so every attempt sees it
            Err(MailError::Other(error)) => Err(error),   // such as a timeout: the job is retried
        })
        .await?;

    let write = match sent {
        Ok(message) => query("INSERT INTO confirmed VALUES ($1, $2)").bind(uuid).bind(message),
        Err(why) => query("INSERT INTO cancelled VALUES ($1, $2)").bind(uuid).bind(why),
    };
    ctx.complete(async |tx| tx.terminal(write).await).await?;
    Ok(())
}
