//! The connection is lent: it cannot be closed or taken along.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{Connection, Sqlite};

#[fenced_job(lease = "ui:connection-closed")]
async fn job(ctx: &FenceCtx<Sqlite>) -> sqlx::Result<()> {
    let mut tx = ctx.begin().await?;
    tx.connection().close().await?;
    Ok(tx.commit().await?)
}

fn main() {}

// Correction:
//- tx.connection().close().await?;
//+ tx.connection().ping().await?;
