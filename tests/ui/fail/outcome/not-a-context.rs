//! The first parameter is checked by type: an alias of `FenceCtx` is fine, this is not.

use fence_runtime::{Error, fenced_job};

struct Deps;

#[fenced_job(lease = "ui:not-a-context")]
async fn job(deps: &Deps) -> Result<(), Error> {
    let _ = deps;
    Ok(())
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, fenced_job};
//+ use fence_runtime::{Error, FenceCtx, fenced_job};

//- deps: &Deps
//+ ctx: &FenceCtx<sqlx::Sqlite>, deps: &Deps

//- Ok(())
//+ ctx.check().await.map(drop)
