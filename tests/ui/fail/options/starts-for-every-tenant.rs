//! A tenant that signs up later would be billed for every day since the literal time.

use std::time::SystemTime;

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:{tenant}", every = "1d", starts = "2027-03-02")]
async fn bill(ctx: &FenceCtx<Sqlite>, tenant: i64, _since: SystemTime) -> Result<(), Error> {
    ctx.period().map(drop)
}

fn main() {}

// Correction:
//- starts = "2027-03-02"
//+ starts = _since
