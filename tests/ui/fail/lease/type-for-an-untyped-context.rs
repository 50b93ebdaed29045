//! The attribute names a type that the context does not.

use fence_runtime::{Error, FenceCtx, Lease, fenced_job};
use sqlx::Sqlite;

#[derive(Lease)]
#[lease(name = "ui:reconciliation")]
struct Reconciliation;

#[fenced_job(lease = Reconciliation)]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- ctx: &FenceCtx<Sqlite>
//+ ctx: &FenceCtx<Sqlite, Reconciliation>
