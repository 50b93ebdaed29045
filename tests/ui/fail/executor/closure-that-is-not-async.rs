//! The form that other libraries ask for: its future would have to borrow what the closure is lent.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:closure-that-is-not-async")]
async fn job(ctx: &FenceCtx<Sqlite>, run: i64) -> Result<(), Error> {
    ctx.transaction(|tx| async move {
        tx.terminal(sqlx::query("DELETE FROM runs WHERE id = ?").bind(run)).await
    })
    .await?;
    Ok(())
}

fn main() {}

// Correction:
//- ctx.transaction(|tx| async move {
//+ ctx.transaction(async |tx| {
