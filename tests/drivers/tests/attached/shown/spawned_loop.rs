// From `fence-runtime/docs/fenced_pool.md`.

use tokio_util::task::AbortOnDropHandle; // with its feature `rt`

#[fenced_job(lease = "outbox:relay", fenced_pool = true)]
async fn relay(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    let task = AbortOnDropHandle::new(spawn_relay(ctx.fenced_pool().await?));
    tokio::select! {
        ended = task => Ok(ended?),
        () = ctx.stopping() => Ok(()),
    }
}
