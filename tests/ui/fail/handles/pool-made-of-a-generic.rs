//! Whatever a bound says about the argument's generic, on either side.

use fence_runtime::{Error, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
use sqlx::{Sqlite, SqlitePool};

#[fenced_job(lease = "ui:from")]
async fn from<T: Send>(ctx: &FenceCtx<Sqlite>, arg: T) -> Result<(), Error>
where
    SqlitePool: From<T>,
{
    let _ = arg;
    ctx.check().await.map(drop)
}

#[fenced_job(lease = "ui:reference")]
async fn reference<T: Sync>(ctx: &FenceCtx<Sqlite>, arg: &T) -> Result<(), Error>
where
    for<'a> &'a T: Into<&'a SqlitePool>,
{
    let _ = arg;
    ctx.check().await.map(drop)
}

#[terminal_write]
async fn tuple<T>(tx: &mut FencedTx<'_, Sqlite>, arg: T) -> Result<Written, Error>
where
    (T,): Into<(SqlitePool,)>,
{
    let _ = arg;
    tx.terminal(sqlx::query("DELETE FROM runs")).await
}

fn main() {}

// Correction:
//- use sqlx::{Sqlite, SqlitePool};
//+ use sqlx::Sqlite;

//- SqlitePool: From<T>,
//+ String: From<T>,

//- for<'a> &'a T: Into<&'a SqlitePool>,
//+ for<'a> &'a T: Into<&'a str>,

//- (T,): Into<(SqlitePool,)>,
//+ (T,): Into<(String,)>,
