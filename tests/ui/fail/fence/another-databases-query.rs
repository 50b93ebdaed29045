//! A query of another database.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::{Postgres, Sqlite};

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
    tx.terminal(sqlx::query::<Postgres>("UPDATE runs SET status = 'done'")).await
}

fn main() {}

// Correction:
//- use sqlx::{Postgres, Sqlite};
//+ use sqlx::Sqlite;

//- tx.terminal(sqlx::query::<Postgres>("UPDATE runs SET status = 'done'")).await
//+ tx.terminal(sqlx::query::<Sqlite>("UPDATE runs SET status = 'done'")).await
