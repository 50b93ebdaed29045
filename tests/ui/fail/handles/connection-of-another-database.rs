//! The job is fenced on one database; here is another.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{MySqlConnection, Sqlite};

#[fenced_job(lease = "ui:connection-of-another-database")]
async fn job(ctx: &FenceCtx<Sqlite>, arg: &mut MySqlConnection) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: &mut MySqlConnection
//+ arg: &mut i64
