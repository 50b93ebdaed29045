//! Tokens come from the database, through a context or a transaction.

use fence_runtime::FenceToken;

fn token() -> FenceToken {
    FenceToken(1)
}

fn main() {}

// Correction:
//- use fence_runtime::FenceToken;
//+ use fence_runtime::{FenceCtx, FenceToken};

//- fn token() -> FenceToken {
//-     FenceToken(1)
//+ fn token(ctx: &FenceCtx<sqlx::Sqlite>) -> FenceToken {
//+     ctx.fence_token()
