//! A terminal write has one way to the database.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::{PgPool, Postgres};

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Postgres>, arg: &PgPool) -> Result<Written, Error> {
    let _ = arg;
    tx.terminal(sqlx::query("DELETE FROM runs")).await
}

fn main() {}

// Correction:
//- arg: &PgPool
//+ arg: &str
