//! A context of another lease.

use fence_runtime::{Error, FenceCtx, Lease, fenced_job};
use sqlx::Sqlite;

#[derive(Lease)]
#[lease(name = "ui:reconciliation")]
struct Reconciliation;

#[derive(Lease)]
#[lease(name = "ui:billing")]
struct Billing;

async fn halfway(ctx: &FenceCtx<Sqlite, Reconciliation>) -> Result<(), Error> {
    ctx.progress("half-way").await
}

#[fenced_job(lease = Billing)]
async fn job(ctx: &FenceCtx<Sqlite, Billing>) -> Result<(), Error> {
    let _ = Billing;
    halfway(ctx).await
}

fn main() {}

// Correction:
//- #[fenced_job(lease = Billing)]
//- async fn job(ctx: &FenceCtx<Sqlite, Billing>) -> Result<(), Error> {
//+ #[fenced_job(lease = Reconciliation)]
//+ async fn job(ctx: &FenceCtx<Sqlite, Reconciliation>) -> Result<(), Error> {
