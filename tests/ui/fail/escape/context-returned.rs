//! It ends with the run.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:context-returned")]
async fn job<'a>(ctx: &FenceCtx<Sqlite>, out: &'a str) -> Result<&'a FenceCtx<Sqlite>, Error> {
    let _ = out;
    Ok(ctx)
}

fn main() {}

// Correction:
//- async fn job<'a>(ctx: &FenceCtx<Sqlite>, out: &'a str) -> Result<&'a FenceCtx<Sqlite>, Error> {
//-     let _ = out;
//-     Ok(ctx)
//+ async fn job<'a>(ctx: &FenceCtx<Sqlite>, out: &'a str) -> Result<&'a str, Error> {
//+     let _ = ctx;
//+     Ok(out)
