// `invoke` is from `fence-runtime/docs/api/Scheduler.run_due.md`.

use std::time::Duration;

use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
use sqlx::Postgres;

#[fenced_job(lease = "billing", every = "1d", required = true, catch_up = 3)]
async fn bill(ctx: &FenceCtx<Postgres>) -> Result<(), Error> {
    let sql = "INSERT INTO invoices (day) VALUES ($1) ON CONFLICT (day) DO NOTHING";
    let invoice = sqlx::query(sql).bind(ctx.period()?.unix_seconds().start);
    ctx.complete(async |tx| invoice.execute(tx.executor()).await).await?;
    Ok(())
}

async fn invoke(fence: Fence<Postgres>) -> anyhow::Result<()> {
    let counts = fence.scheduler().job(bill).run_due().await;
    fence.shutdown(Duration::from_secs(5)).await;
    let counts = counts?;
    // These need an operator. A later call retries the runs that have failed or were postponed.
    anyhow::ensure!(counts.given_up + counts.missed + counts.rejected == 0, "{counts:?}");
    Ok(())
}
