//! A boxed error without `Send` cannot leave the job.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:error-not-send")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Box<dyn std::error::Error>> {
    let _ = ctx;
    Err("no".into())
}

fn main() {}

// Correction:
//- -> Result<(), Box<dyn std::error::Error>>
//+ -> Result<(), Box<dyn std::error::Error + Send + Sync>>
