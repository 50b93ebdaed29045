//! The job of `README.md`, word for word.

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

fn main() {}
