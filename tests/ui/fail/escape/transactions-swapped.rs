//! One in the place of another would be committed in its name.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:transactions-swapped")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let mut other = ctx.begin().await?;
    ctx.transaction(async |tx| {
        std::mem::swap(tx, &mut other);
        Ok::<_, Error>(())
    })
    .await?;
    other.commit().await
}

fn main() {}

// Correction:
//- std::mem::swap(tx, &mut other);
//+ let _ = (tx, &mut other);
