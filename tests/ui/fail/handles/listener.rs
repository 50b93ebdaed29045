//! A listener holds a connection.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Postgres, postgres::PgListener};

#[fenced_job(lease = "ui:listener")]
async fn job(ctx: &FenceCtx<Postgres>, arg: &mut PgListener) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: &mut PgListener
//+ arg: &mut i64
