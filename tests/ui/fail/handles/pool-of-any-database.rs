//! The pool of a generic database.

use fence_runtime::{Backend, Error, FenceCtx, fenced_job};
use sqlx::Pool;

#[fenced_job(lease = "ui:pool-of-any-database")]
async fn job<DB: Backend>(ctx: &FenceCtx<DB>, arg: &Pool<DB>) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: &Pool<DB>
//+ arg: &[i64]
