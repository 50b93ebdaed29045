//! A transaction that a string fences.

use fence_runtime::{Error, FenceCtx, FencedTx, Lease, Written, fenced_job, terminal_write};
use sqlx::Sqlite;

#[derive(Lease)]
#[lease(name = "ui:reconciliation")]
struct Reconciliation;

#[derive(Lease)]
#[lease(name = "ui:billing")]
struct Billing;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite, Reconciliation>) -> Result<Written, Error> {
    tx.terminal(sqlx::query("UPDATE runs SET status = 'done'")).await
}

#[fenced_job(lease = "ui:billing")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let _ = Billing;
    ctx.transaction(async |tx| finish(tx).await).await?;
    Ok(())
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:billing")]
//- async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
//+ #[fenced_job(lease = Reconciliation)]
//+ async fn job(ctx: &FenceCtx<Sqlite, Reconciliation>) -> Result<(), Error> {
