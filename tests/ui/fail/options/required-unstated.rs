//! Scheduled jobs whose body does not show whether a missed period matters.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:credit", every = "1d")]
async fn add_credit(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let credit = sqlx::query("UPDATE accounts SET credit = credit + 100");
    ctx.complete(async |tx| tx.terminal(credit).await.map(drop)).await
}

#[fenced_job(lease = "ui:cache", every = "1h", catch_up = 0)]
async fn refresh(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    helper(ctx).await
}

async fn helper(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- every = "1d"
//+ every = "1d", required = true

//- catch_up = 0
//+ required = false
