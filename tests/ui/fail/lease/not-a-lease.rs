//! A type that is no lease.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

struct Reconciliation;

#[fenced_job(lease = Reconciliation)]
async fn job(ctx: &FenceCtx<Sqlite, Reconciliation>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FenceCtx, fenced_job};
//+ use fence_runtime::{Error, FenceCtx, Lease, fenced_job};

//- struct Reconciliation;
//+ #[derive(Lease)]
//+ #[lease(name = "ui:reconciliation")]
//+ struct Reconciliation;
