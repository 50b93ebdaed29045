//! A fenced transaction that would live longer than the run.

use fence_runtime::{Error, FenceCtx, FencedTx, fenced_job};
use sqlx::Sqlite;

struct Kept<'a>(Option<FencedTx<'a, Sqlite>>);

#[fenced_job(lease = "ui:transaction-kept")]
async fn job(ctx: &FenceCtx<Sqlite>, kept: &mut Kept<'_>) -> Result<(), Error> {
    kept.0 = Some(ctx.begin().await?);
    Ok(())
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FenceCtx, FencedTx, fenced_job};
//+ use fence_runtime::{Error, FenceCtx, FenceToken, fenced_job};

//- struct Kept<'a>(Option<FencedTx<'a, Sqlite>>);
//+ struct Kept(Option<FenceToken>);

//- async fn job(ctx: &FenceCtx<Sqlite>, kept: &mut Kept<'_>) -> Result<(), Error> {
//-     kept.0 = Some(ctx.begin().await?);
//-     Ok(())
//+ async fn job(ctx: &FenceCtx<Sqlite>, kept: &mut Kept) -> Result<(), Error> {
//+     let tx = ctx.begin().await?;
//+     kept.0 = Some(tx.fence_token());
//+     tx.commit().await
