//! A renamed import hides nothing.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool as Numbers};

#[fenced_job(lease = "ui:pool-renamed")]
async fn job(ctx: &FenceCtx<Sqlite>, arg: Numbers) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: Numbers
//+ arg: Vec<i64>
