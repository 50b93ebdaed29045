//! A connection beside the transaction.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::{PgConnection, Postgres};

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Postgres>, arg: &mut PgConnection) -> Result<Written, Error> {
    let _ = arg;
    tx.terminal(sqlx::query("DELETE FROM runs")).await
}

fn main() {}

// Correction:
//- arg: &mut PgConnection
//+ arg: &mut i64
