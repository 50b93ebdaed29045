//! So does a thread.

use std::cell::Cell;

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

thread_local! {
    static KEPT: Cell<Option<&'static FenceCtx<Sqlite>>> = const { Cell::new(None) };
}

#[fenced_job(lease = "ui:context-in-a-thread-local")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    keep(ctx);
    Ok(())
}

fn keep(ctx: &'static FenceCtx<Sqlite>) {
    KEPT.set(Some(ctx));
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FenceCtx, fenced_job};
//+ use fence_runtime::{Error, FenceCtx, FenceToken, fenced_job};

//- static KEPT: Cell<Option<&'static FenceCtx<Sqlite>>> = const { Cell::new(None) };
//+ static KEPT: Cell<Option<FenceToken>> = const { Cell::new(None) };

//- keep(ctx);
//+ KEPT.set(Some(ctx.fence_token()));

//- fn keep(ctx: &'static FenceCtx<Sqlite>) {
//-     KEPT.set(Some(ctx));
//- }
