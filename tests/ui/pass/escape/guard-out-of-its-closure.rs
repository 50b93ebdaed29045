//! `fail/escape/guard-out-of-its-closure.rs`, fixed.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Postgres;

#[fenced_job(lease = "ui:guard-out")]
async fn job(ctx: &FenceCtx<Postgres>) -> Result<(), Error> {
    ctx.guarded(async |guard| {
        let _ = guard.sql();
        Ok::<_, Error>(())
    })
    .await?;
    Ok(())
}

fn main() {}
