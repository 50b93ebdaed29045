//! Its type has a name.

use fence_runtime::{Backend, Error, FenceCtx, fenced_job};

#[fenced_job(lease = "ui:signature")]
async fn job(ctx: &FenceCtx<impl Backend>) -> Result<(), Error> {
    let _ = ctx;
    Ok(())
}

fn main() {}

// Correction:
//- async fn job(ctx: &FenceCtx<impl Backend>)
//+ async fn job<DB: Backend>(ctx: &FenceCtx<DB>)
