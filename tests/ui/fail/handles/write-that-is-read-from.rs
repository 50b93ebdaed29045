//! An update that returns nothing, by a method that reads.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres};

struct AppState {
    pool: PgPool,
}

#[fenced_job(lease = "ui:write-that-is-read-from")]
async fn job(ctx: &FenceCtx<Postgres>, state: &AppState) -> anyhow::Result<bool> {
    let _ = ctx;
    Ok(sqlx::query("UPDATE runs SET status = 'done'").fetch_optional(&state.pool).await?.is_some())
}

fn main() {}

// Correction:
//- "UPDATE runs SET status = 'done'"
//+ "SELECT id FROM runs WHERE status = 'returning'"
