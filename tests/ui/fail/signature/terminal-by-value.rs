//! Its caller commits.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(mut tx: FencedTx<'_, Sqlite>) -> Result<Written, Error> {
    tx.terminal(sqlx::query("DELETE FROM runs")).await
}

fn main() {}

// Correction:
//- mut tx: FencedTx<'_, Sqlite>
//+ tx: &mut FencedTx<'_, Sqlite>
