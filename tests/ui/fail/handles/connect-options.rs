//! What makes a connection.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Postgres, postgres::PgConnectOptions};

#[fenced_job(lease = "ui:connect-options")]
async fn job(ctx: &FenceCtx<Postgres>, arg: &PgConnectOptions) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: &PgConnectOptions
//+ arg: &str
