//! A type of one's own that is a pool in all but name.

use std::ops::Deref;

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool};

struct Db(SqlitePool);

impl Deref for Db {
    type Target = SqlitePool;

    fn deref(&self) -> &SqlitePool {
        &self.0
    }
}

#[fenced_job(lease = "ui:deref")]
async fn job(ctx: &FenceCtx<Sqlite>, db: &Db) -> anyhow::Result<()> {
    sqlx::query("DELETE FROM runs").execute(&**db).await?;
    Ok(ctx.check().await.map(drop)?)
}

fn main() {}

// Correction:
//- use sqlx::{Sqlite, SqlitePool};
//+ use sqlx::Sqlite;

//- struct Db(SqlitePool);
//+ struct Db(String);

//- type Target = SqlitePool;
//+ type Target = String;

//- -> &SqlitePool
//+ -> &String

//- sqlx::query("DELETE FROM runs").execute(&**db).await?;
//+ ctx.execute(sqlx::query("DELETE FROM runs")).await?;
