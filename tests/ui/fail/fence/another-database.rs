//! A transaction of another database.

use fence_runtime::{Error, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
use sqlx::{Postgres, Sqlite};

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Postgres>) -> Result<Written, Error> {
    tx.terminal(sqlx::query("UPDATE runs SET status = 'done'")).await
}

#[fenced_job(lease = "ui:another-database")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.transaction(async |tx| finish(tx).await).await?;
    Ok(())
}

fn main() {}

// Correction:
//- use sqlx::{Postgres, Sqlite};
//+ use sqlx::Postgres;

//- ctx: &FenceCtx<Sqlite>
//+ ctx: &FenceCtx<Postgres>
