// Heavy jobs run one at a time on each replica, and never delay a frequent job. `rebuild`,
// `archive` and `ping` are your helpers.

use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::Postgres;

#[fenced_job(lease = "search:index", every = "6h", fenced_pool = true, progress_timeout = "10m")]
async fn index(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    rebuild(&ctx.fenced_pool().await?, ctx.cancellation_token()).await
}

#[fenced_job(lease = "orders:archive", every = "1d", fenced_pool = true, progress_timeout = "10m")]
async fn old_orders(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    archive(&ctx.fenced_pool().await?, ctx.cancellation_token()).await
}

#[fenced_job(lease = "devices:ping", every = "2s", fenced_pool = true, max_runtime = "1m")]
async fn devices(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    ping(&ctx.fenced_pool().await?).await
}

/// A semaphore inside the jobs would make each waiting job hold its lease and a slot, and show no
/// progress. A job that waits for a slot holds nothing, so another replica can run it.
fn start_jobs(fence: &Fence<Postgres>) {
    fence.scheduler().concurrency(1).job(index).job(old_orders).spawn();
    fence.scheduler().job(devices).spawn();
}
