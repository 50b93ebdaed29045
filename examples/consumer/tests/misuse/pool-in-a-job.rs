//! A job that takes the handlers' state would have a way past the fence.

use fence_consumer::{AppState, Payouts, PayoutError};
use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = Payouts { region: "eu".to_owned() })]
async fn clean_up(ctx: &FenceCtx<Sqlite, Payouts>, state: &AppState) -> Result<(), PayoutError> {
    sqlx::query("DELETE FROM invoices").execute(&state.fence.unfenced("")).await?;
    ctx.check().await?;
    Ok(())
}

fn main() {}
