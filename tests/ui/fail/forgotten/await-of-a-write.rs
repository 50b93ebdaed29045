//! Nothing would be written, and the job would say `Ok`.

use fence_runtime::{Error, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>, run: i64) -> Result<Written, Error> {
    tx.terminal(sqlx::query("DELETE FROM parts WHERE run_id = ?").bind(run));
    tx.terminal(sqlx::query("DELETE FROM runs WHERE id = ?").bind(run)).await
}

#[fenced_job(lease = "ui:forgotten-await")]
async fn job(ctx: &FenceCtx<Sqlite>, run: i64) -> Result<(), Error> {
    ctx.execute(sqlx::query("UPDATE runs SET status = 'done' WHERE id = ?").bind(run));
    ctx.transaction(async |tx| {
        finish(tx, run);
        Ok::<_, Error>(())
    })
    .await
}

fn main() {}

// Correction:
//- tx.terminal(sqlx::query("DELETE FROM parts WHERE run_id = ?").bind(run));
//+ tx.terminal(sqlx::query("DELETE FROM parts WHERE run_id = ?").bind(run)).await?;

//- ctx.execute(sqlx::query("UPDATE runs SET status = 'done' WHERE id = ?").bind(run));
//+ ctx.execute(sqlx::query("UPDATE runs SET status = 'done' WHERE id = ?").bind(run)).await?;

//- finish(tx, run);
//+ finish(tx, run).await?;
