//! A transaction that no token guards.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Postgres, Transaction};

#[fenced_job(lease = "ui:transaction")]
async fn job(ctx: &FenceCtx<Postgres>, arg: &mut Transaction<'_, Postgres>) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: &mut Transaction<'_, Postgres>
//+ arg: &mut i64
