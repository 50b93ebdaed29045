//! A static lives for ever.

use std::sync::OnceLock;

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

static KEPT: OnceLock<&FenceCtx<Sqlite>> = OnceLock::new();

#[fenced_job(lease = "ui:context-in-a-static")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let _ = KEPT.set(ctx);
    Ok(())
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FenceCtx, fenced_job};
//+ use fence_runtime::{Error, FenceCtx, FenceToken, fenced_job};

//- static KEPT: OnceLock<&FenceCtx<Sqlite>> = OnceLock::new();
//+ static KEPT: OnceLock<FenceToken> = OnceLock::new();

//- let _ = KEPT.set(ctx);
//+ let _ = KEPT.set(ctx.fence_token());
