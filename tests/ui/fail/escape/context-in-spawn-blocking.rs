//! Nor a thread for what blocks.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:context-in-spawn-blocking")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let token = ctx.fence_token();
    let blocking = tokio::task::spawn_blocking(move || ctx.fence_token().get() + token.get());
    let _ = blocking.await;
    Ok(())
}

fn main() {}

// Correction:
//- let blocking = tokio::task::spawn_blocking(move || ctx.fence_token().get() + token.get());
//+ let blocking = tokio::task::spawn_blocking(move || token.get() + token.get());
