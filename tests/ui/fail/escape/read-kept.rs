//! A read ends with the run, too.

use fence_runtime::{Error, FenceCtx, ReadTx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:read-kept")]
async fn job(ctx: &FenceCtx<Sqlite>, kept: &mut Option<ReadTx<'_, Sqlite>>) -> Result<(), Error> {
    *kept = Some(ctx.read().await?);
    Ok(())
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FenceCtx, ReadTx, fenced_job};
//+ use fence_runtime::{Error, FenceCtx, fenced_job};

//- kept: &mut Option<ReadTx<'_, Sqlite>>
//+ kept: &mut Option<i64>

//-     *kept = Some(ctx.read().await?);
//-     Ok(())
//+     let read = ctx.read().await?;
//+     *kept = Some(1);
//+     read.close().await
