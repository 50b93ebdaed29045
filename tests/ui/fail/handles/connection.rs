//! A connection.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{PgConnection, Postgres};

#[fenced_job(lease = "ui:connection")]
async fn job(ctx: &FenceCtx<Postgres>, arg: &mut PgConnection) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: &mut PgConnection
//+ arg: &mut i64
