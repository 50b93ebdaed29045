//! The connection of a generic database.

use fence_runtime::{Backend, Error, FenceCtx, fenced_job};

#[fenced_job(lease = "ui:connection-of-any-database")]
async fn job<DB: Backend>(ctx: &FenceCtx<DB>, arg: &mut DB::Connection) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: &mut DB::Connection
//+ arg: &mut i64
