//! An owner is made by an acquisition.

use fence_runtime::OwnerToken;

fn owner() -> OwnerToken {
    OwnerToken::fresh()
}

fn main() {}

// Correction:
//- use fence_runtime::OwnerToken;
//+ use fence_runtime::{FenceCtx, OwnerToken};

//- fn owner() -> OwnerToken {
//-     OwnerToken::fresh()
//+ fn owner(ctx: &FenceCtx<sqlx::Sqlite>) -> OwnerToken {
//+     ctx.owner_token()
