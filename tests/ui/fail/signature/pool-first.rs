//! A pool in its place.

use fence_runtime::{Error, fenced_job};
use sqlx::PgPool;

#[fenced_job(lease = "ui:signature")]
async fn job(pool: &PgPool) -> Result<(), Error> {
    let _ = pool;
    Ok(())
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, fenced_job};
//- use sqlx::PgPool;
//+ use fence_runtime::{Error, FenceCtx, fenced_job};
//+ use sqlx::Postgres;

//- async fn job(pool: &PgPool) -> Result<(), Error> {
//-     let _ = pool;
//+ async fn job(ctx: &FenceCtx<Postgres>) -> Result<(), Error> {
//+     let _ = ctx;
