//! An executor beside the transaction.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::{PgExecutor, Postgres};

#[terminal_write]
async fn finish(
    tx: &mut FencedTx<'_, Postgres>,
    arg: impl PgExecutor<'_>,
) -> Result<Written, Error> {
    let _ = arg;
    tx.terminal(sqlx::query("DELETE FROM runs")).await
}

fn main() {}

// Correction:
//- arg: impl PgExecutor<'_>,
//+ arg: impl Iterator<Item = i64>,
