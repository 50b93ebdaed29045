//! It has no lease of its own.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::Sqlite;

#[terminal_write(lease = "ui:signature")]
async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
    tx.terminal(sqlx::query("DELETE FROM runs")).await
}

fn main() {}

// Correction:
//- #[terminal_write(lease = "ui:signature")]
//+ #[terminal_write]
