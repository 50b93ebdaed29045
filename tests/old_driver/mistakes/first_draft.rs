//! The manual's usual job and start-up, in a service whose `sqlx` is 0.8.

use fence_runtime::{Fence, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
use sqlx::{MySql, MySqlPool};

pub async fn start(pool: MySqlPool) -> anyhow::Result<()> {
    let fence = Fence::builder(pool).migrate().build().await?;
    fence.run(clean_up()).await?;
    Ok(())
}

#[fenced_job(lease = "orders", every = "1d")]
async fn clean_up(ctx: &FenceCtx<MySql>) -> anyhow::Result<()> {
    let end = ctx.period()?.unix_seconds().end;
    ctx.complete(async |tx| {
        sqlx::query("DELETE FROM orders WHERE id < ?").bind(end).execute(tx.executor()).await?;
        remove_invoices(tx).await
    })
    .await?;
    Ok(())
}

#[terminal_write]
async fn remove_invoices(tx: &mut FencedTx<'_, MySql>) -> anyhow::Result<Written> {
    Ok(tx.terminal(sqlx::query("DELETE FROM invoices")).await?)
}

struct Billing;

impl Billing {
    #[fenced_job(lease = "billing")]
    async fn run(&self, _ctx: &FenceCtx<MySql>) -> anyhow::Result<()> {
        Ok(())
    }

    #[terminal_write]
    async fn close(&self, tx: &mut FencedTx<'_, MySql>) -> anyhow::Result<Written> {
        remove_invoices(tx).await
    }
}
