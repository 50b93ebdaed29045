//! The attribute and the context name two leases.

use fence_runtime::{Error, FenceCtx, Lease, fenced_job};
use sqlx::Sqlite;

#[derive(Lease)]
#[lease(name = "ui:reconciliation")]
struct Reconciliation;

#[derive(Lease)]
#[lease(name = "ui:billing")]
struct Billing;

#[fenced_job(lease = Billing)]
async fn job(ctx: &FenceCtx<Sqlite, Reconciliation>) -> Result<(), Error> {
    let _ = Billing;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = Billing)]
//+ #[fenced_job(lease = Reconciliation)]
