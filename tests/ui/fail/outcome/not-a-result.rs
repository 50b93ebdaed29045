//! What a job returns is checked by type: an alias of `Result` is fine, this is not.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:not-a-result")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Option<u64> {
    let _ = ctx;
    Some(1)
}

fn main() {}

// Correction:
//- -> Option<u64>
//+ -> sqlx::Result<u64>

//- Some(1)
//+ Ok(1)
