//! A limit of the compiler's own: collect the futures first, or give it owned values.

use fence_runtime::{Error, FenceCtx, fenced_job};
use futures_util::{StreamExt, TryStreamExt, stream};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:borrowed-fan-out")]
async fn job(ctx: &FenceCtx<Sqlite>, ids: Vec<i64>) -> Result<(), Error> {
    let each = stream::iter(&ids).map(|id| async move { ctx.progress(&id.to_string()).await });
    each.buffer_unordered(4).try_collect::<Vec<_>>().await?;
    Ok(())
}

fn main() {}

// Correction:
//- let each = stream::iter(&ids).map(|id| async move { ctx.progress(&id.to_string()).await });
//+ let each = stream::iter(ids).map(|id| async move { ctx.progress(&id.to_string()).await });
