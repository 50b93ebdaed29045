//! A bound in a `where`, on a renamed import.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Executor as Runs, Sqlite};

#[fenced_job(lease = "ui:executor-where")]
async fn job<'e, E>(ctx: &FenceCtx<Sqlite>, arg: E) -> Result<(), Error>
where
    E: Runs<'e, Database = Sqlite>,
{
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- use sqlx::{Executor as Runs, Sqlite};
//+ use sqlx::Sqlite;

//- async fn job<'e, E>(ctx: &FenceCtx<Sqlite>, arg: E)
//+ async fn job<E>(ctx: &FenceCtx<Sqlite>, arg: E)

//- E: Runs<'e, Database = Sqlite>,
//+ E: Iterator<Item = i64> + Send,
