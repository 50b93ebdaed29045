//! `fenced_pool` takes `true` or `false`.

use fence_runtime::{Error, FenceCtx, fenced_job};

#[fenced_job(lease = "ui:options", fenced_pool = "true")]
async fn import(_: &FenceCtx<sqlx::Postgres>) -> Result<(), Error> {
    Ok(())
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", fenced_pool = "true")]
//+ #[fenced_job(lease = "ui:options", fenced_pool = true)]
