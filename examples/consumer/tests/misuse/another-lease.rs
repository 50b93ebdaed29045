//! A job that holds another lease marks an invoice as paid.

use fence_consumer::{PayoutError, mark_paid};
use fence_runtime::{FenceCtx, Lease, fenced_job};
use sqlx::Sqlite;

#[derive(Lease)]
#[lease(name = "admin:cleanup")]
struct CleanUp;

#[fenced_job(lease = CleanUp)]
async fn clean_up(ctx: &FenceCtx<Sqlite, CleanUp>, invoice: i64) -> Result<(), PayoutError> {
    ctx.transaction(async |tx| mark_paid(tx, invoice, "written off").await).await?;
    Ok(())
}

fn main() {}
