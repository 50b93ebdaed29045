//! `fail/options/every-of-another-type.rs`, fixed.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", every = std::time::Duration::from_secs(*seconds))]
async fn job(_ctx: &FenceCtx<Sqlite>, seconds: u64) -> Result<(), Error> {
    Ok(())
}

fn main() {}
