// From `README.md`.

#[fenced_job(lease = "stock:sync", every = "5m", fenced_pool = true)]
async fn sync(ctx: &FenceCtx<sqlx::Postgres>) -> anyhow::Result<()> {
    let pool = ctx.fenced_pool().await?;
    sync_stock(&pool).await // your helper, unchanged
}

use fence_runtime::{FenceCtx, fenced_job};

#[fenced_job(lease = "admin:reconciliation")]
async fn reconcile(ctx: &FenceCtx<sqlx::Postgres>, run: i64) -> anyhow::Result<()> {
    let sql = "UPDATE reconciliation_runs SET status = 'done',
                   balance = (SELECT coalesce(sum(cents), 0) FROM entries WHERE run_id = $1)
               WHERE id = $1 AND status = 'open'";
    let finish = sqlx::query(sql).bind(run);
    ctx.complete(async |tx| tx.terminal(finish).await).await?; // fails if no row changes
    Ok(())
}
