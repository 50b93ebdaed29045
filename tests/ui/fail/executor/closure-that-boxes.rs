//! The form that sqlx's own `transaction` takes.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:closure-that-boxes")]
async fn job(ctx: &FenceCtx<Sqlite>, run: i64) -> Result<(), Error> {
    ctx.transaction(|tx| {
        Box::pin(async move {
            tx.terminal(sqlx::query("DELETE FROM runs WHERE id = ?").bind(run)).await
        })
    })
    .await?;
    Ok(())
}

fn main() {}

// Correction:
//-     ctx.transaction(|tx| {
//-         Box::pin(async move {
//-             tx.terminal(sqlx::query("DELETE FROM runs WHERE id = ?").bind(run)).await
//-         })
//+     ctx.transaction(async |tx| {
//+         tx.terminal(sqlx::query("DELETE FROM runs WHERE id = ?").bind(run)).await
