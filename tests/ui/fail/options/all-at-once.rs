//! Every mistake on its own token, in one compiler run.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(
    lease = " ui:white-space", ttl = 30, renew = "10", wait = "5 s", on_lost = "dorp", crate = fence
)]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- " ui:white-space", ttl = 30, renew = "10", wait = "5 s", on_lost = "dorp", crate = fence
//+ "ui:options", ttl = "30s", renew = "10s", wait = "5s", on_lost = "drop", crate = "fence_runtime"
