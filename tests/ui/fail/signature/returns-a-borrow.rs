//! Of what?

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:signature")]
async fn job(ctx: &FenceCtx<Sqlite>, name: &str) -> Result<&str, Error> {
    let _ = ctx;
    Ok(name)
}

fn main() {}

// Correction:
//- async fn job(ctx: &FenceCtx<Sqlite>, name: &str) -> Result<&str, Error>
//+ async fn job<'a>(ctx: &FenceCtx<Sqlite>, name: &'a str) -> Result<&'a str, Error>
