//! A pool in its place.

use fence_runtime::{Error, Written, terminal_write};
use sqlx::PgPool;

#[terminal_write]
async fn finish(pool: &PgPool) -> Result<Written, Error> {
    let _ = pool;
    unreachable!()
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, Written, terminal_write};
//- use sqlx::PgPool;
//+ use fence_runtime::{Error, FencedTx, Written, terminal_write};
//+ use sqlx::Postgres;

//- async fn finish(pool: &PgPool) -> Result<Written, Error> {
//-     let _ = pool;
//-     unreachable!()
//+ async fn finish(tx: &mut FencedTx<'_, Postgres>) -> Result<Written, Error> {
//+     tx.terminal(sqlx::query("DELETE FROM runs")).await
