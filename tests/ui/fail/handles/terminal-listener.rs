//! A listener beside the transaction.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::{Postgres, postgres::PgListener};

#[terminal_write]
async fn finish(
    tx: &mut FencedTx<'_, Postgres>,
    arg: Option<&mut PgListener>,
) -> Result<Written, Error> {
    let _ = arg;
    tx.terminal(sqlx::query("DELETE FROM runs")).await
}

fn main() {}

// Correction:
//- arg: Option<&mut PgListener>
//+ arg: Option<&mut i64>
