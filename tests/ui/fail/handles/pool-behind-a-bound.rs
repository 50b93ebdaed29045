//! A declared generic is what it is bound by.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool};

#[fenced_job(lease = "ui:pool-behind-a-bound")]
async fn job<F: Fn() -> SqlitePool + Send>(ctx: &FenceCtx<Sqlite>, arg: F) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- use sqlx::{Sqlite, SqlitePool};
//+ use sqlx::Sqlite;

//- async fn job<F: Fn() -> SqlitePool + Send>(ctx: &FenceCtx<Sqlite>, arg: F)
//+ async fn job<F: Fn() -> i64 + Send>(ctx: &FenceCtx<Sqlite>, arg: F)
