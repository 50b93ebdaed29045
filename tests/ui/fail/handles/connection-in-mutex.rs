//! A connection that is shared.

use fence_runtime::{Error, FenceCtx, fenced_job};
use std::sync::{Arc, Mutex};

use sqlx::{PgConnection, Postgres};

#[fenced_job(lease = "ui:connection-in-mutex")]
async fn job(ctx: &FenceCtx<Postgres>, arg: Arc<Mutex<PgConnection>>) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: Arc<Mutex<PgConnection>>
//+ arg: Arc<Mutex<i64>>
