//! Also in a `where`.

use fence_runtime::{Error, FencedTx, Written, terminal_write};
use sqlx::{Sqlite, SqlitePool};

#[terminal_write]
async fn finish<T>(tx: &mut FencedTx<'_, Sqlite>, arg: &T) -> Result<Written, Error>
where
    T: AsRef<SqlitePool>,
{
    let _ = arg.as_ref();
    tx.terminal(sqlx::query("DELETE FROM runs")).await
}

fn main() {}

// Correction:
//- use sqlx::{Sqlite, SqlitePool};
//+ use sqlx::Sqlite;

//- T: AsRef<SqlitePool>,
//+ T: AsRef<str>,
