//! The proof of a write comes from the write.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
    let _ = tx;
    Ok(Written { rows: 1 })
}

fn main() {}

// Correction:
//-     let _ = tx;
//-     Ok(Written { rows: 1 })
//+     tx.terminal(sqlx::query("DELETE FROM runs")).await
