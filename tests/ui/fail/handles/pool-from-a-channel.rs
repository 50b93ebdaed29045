//! Whoever receives it has it: behind an alias, too.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool};
use tokio::sync::mpsc::Receiver;
type Pools = Receiver<SqlitePool>;
type Numbers = Receiver<i64>;

#[fenced_job(lease = "ui:pool-from-a-channel")]
async fn job(ctx: &FenceCtx<Sqlite>, arg: Pools) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: Pools
//+ arg: Numbers
