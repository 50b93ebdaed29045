//! A transaction comes from a context.

use fence_runtime::FencedTx;
use sqlx::Sqlite;

fn transaction() -> FencedTx<'static, Sqlite> {
    FencedTx {}
}

fn main() {}

// Correction:
//- use fence_runtime::FencedTx;
//+ use fence_runtime::{Error, FenceCtx, FencedTx};

//- fn transaction() -> FencedTx<'static, Sqlite> {
//-     FencedTx {}
//+ async fn transaction(ctx: &FenceCtx<Sqlite>) -> Result<FencedTx<'_, Sqlite>, Error> {
//+     ctx.begin().await
