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
