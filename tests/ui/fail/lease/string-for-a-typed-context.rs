//! The context is fenced by a type, the attribute names a string.

use fence_runtime::{Error, FenceCtx, Lease, fenced_job};
use sqlx::Sqlite;

#[derive(Lease)]
#[lease(name = "ui:reconciliation")]
struct Reconciliation;

#[fenced_job(lease = "ui:reconciliation")]
async fn job(ctx: &FenceCtx<Sqlite, Reconciliation>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:reconciliation")]
//+ #[fenced_job(lease = Reconciliation)]
