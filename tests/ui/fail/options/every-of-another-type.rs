//! `every` takes a literal or a `Duration`.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", every = seconds)]
async fn job(_ctx: &FenceCtx<Sqlite>, seconds: u64) -> Result<(), Error> {
    Ok(())
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", every = seconds)]
//+ #[fenced_job(lease = "ui:options", every = std::time::Duration::from_secs(*seconds))]
