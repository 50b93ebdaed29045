//! And not from a number.

use fence_runtime::FenceToken;

fn token(number: i64) -> FenceToken {
    number.into()
}

fn main() {}

// Correction:
//- use fence_runtime::FenceToken;
//+ use fence_runtime::{FenceCtx, FenceToken};

//- fn token(number: i64) -> FenceToken {
//-     number.into()
//+ fn token(ctx: &FenceCtx<sqlx::Sqlite>) -> FenceToken {
//+     ctx.fence_token()
