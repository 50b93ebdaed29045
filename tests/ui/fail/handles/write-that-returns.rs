//! An update that returns a row, through a pool in a static.

use std::sync::OnceLock;

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres};

static POOL: OnceLock<PgPool> = OnceLock::new();

fn pool() -> &'static PgPool {
    POOL.get().expect("set when the service starts")
}

#[fenced_job(lease = "ui:write-that-returns")]
async fn job(ctx: &FenceCtx<Postgres>) -> anyhow::Result<i64> {
    let _ = ctx;
    Ok(sqlx::query_scalar("UPDATE runs SET status = 'done' RETURNING id").fetch_one(pool()).await?)
}

fn main() {}

// Correction:
//- Ok(sqlx::query_scalar("UPDATE runs SET status = 'done' RETURNING id").fetch_one(pool()).await?)
//+ Ok(sqlx::query_scalar("SELECT id FROM runs").fetch_one(pool()).await?)
