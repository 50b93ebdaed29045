//! The proof has a name.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> impl Into<Result<Written, Error>> {
    tx.terminal(sqlx::query("DELETE FROM runs")).await
}

fn main() {}

// Correction:
//- -> impl Into<Result<Written, Error>>
//+ -> Result<Written, Error>
