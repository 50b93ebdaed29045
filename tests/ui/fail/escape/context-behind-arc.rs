//! It has one owner, which is the run.

use std::sync::Arc;

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:context-behind-arc")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let shared: Arc<FenceCtx<Sqlite>> = Arc::new(*ctx);
    shared.check().await.map(drop)
}

fn main() {}

// Correction:
//- let shared: Arc<FenceCtx<Sqlite>> = Arc::new(*ctx);
//+ let shared: Arc<&FenceCtx<Sqlite>> = Arc::new(ctx);
