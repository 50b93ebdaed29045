//! The same in a box.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Postgres, Transaction};

#[fenced_job(lease = "ui:transaction-boxed")]
async fn job(
    ctx: &FenceCtx<Postgres>,
    arg: Box<Transaction<'static, Postgres>>,
) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: Box<Transaction<'static, Postgres>>
//+ arg: Box<i64>
