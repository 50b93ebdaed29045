//! These calls would lose work without an error at run time.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Acquire, Sqlite, SqliteTransaction};

async fn add(_: &mut SqliteTransaction<'_>, _key: &str) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:handles", every = "1d", required = true)]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let key = ctx.idempotency_key("charge");
    ctx.complete(async |tx| add(&mut tx.connection().begin().await?, &key).await).await
}

#[fenced_job(lease = "ui:handles", once = "{month}")]
async fn charge(ctx: &FenceCtx<Sqlite>, month: u8) -> Result<String, Error> {
    Ok(ctx.idempotency_key("charge"))
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FenceCtx, fenced_job};
//- use sqlx::{Acquire, Sqlite, SqliteTransaction};
//+ #![deny(deprecated)]
//+
//+ use fence_runtime::{Error, FenceCtx, fenced_job};
//+ use sqlx::{Sqlite, SqliteTransaction};

//- let key = ctx.idempotency_key("charge");
//+ let key = ctx.work_idempotency_key("charge")?;

//- ctx.complete(async |tx| add(&mut tx.connection().begin().await?, &key).await).await
//+ ctx.complete(async |tx| tx.with_transaction(async |inner| add(inner, &key).await).await).await

//- async fn charge(ctx: &FenceCtx<Sqlite>, month: u8) -> Result<String, Error> {
//+ #[allow(deprecated)]
//+ async fn charge(ctx: &FenceCtx<Sqlite>, month: u8) -> Result<String, Error> {
