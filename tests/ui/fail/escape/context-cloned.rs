//! A context is for one run: there is no copy of it.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:context-cloned")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let kept: FenceCtx<Sqlite> = ctx.clone();
    kept.check().await.map(drop)
}

fn main() {}

// Correction:
//- let kept: FenceCtx<Sqlite> = ctx.clone();
//+ let kept: &FenceCtx<Sqlite> = ctx;
