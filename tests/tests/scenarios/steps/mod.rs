//! Steps, batches and effects. Those that need a clock are in `simulation`.

// Some functions and imports serve only the tests on servers.
#![cfg_attr(not(feature = "servers"), allow(dead_code, unused_imports))]

#[cfg(feature = "servers")]
mod commits;
mod effect_errors;
mod explorer;
mod log;
mod misuse;
mod owners;
#[cfg(feature = "servers")]
mod privacy;
mod processes;
mod records;
mod shapes;

use fence_runtime::{Error, Fence, FenceCtx, FencedTx, Work};
use fence_tests::{
    jobs::{Body, Job, job},
    owner::Named,
    parked::HOUR,
    servers::TestDb,
};
use sqlx::AssertSqlSafe;

const LEASE: &str = "payout:7";
const ENTRIES: &str = "CREATE TABLE entries (name varchar(100))";
const RECORDS: &str = "SELECT count(*) FROM fenced_job_steps";

type Ctx<D> = FenceCtx<<D as TestDb>::Db, Named>;

async fn fence_with_entries<D: TestDb>(db: &D) -> Fence<D::Db> {
    db.sql(ENTRIES).await;
    db.fence().await
}

fn payout<'j, D: TestDb, T>(
    body: impl for<'c> FnOnce(&'c Ctx<D>) -> Body<'c, T, anyhow::Error> + Send + 'j,
) -> Job<'j, D::Db, T, anyhow::Error> {
    job(LEASE, body).ttl(HOUR).work(Work::once("pay"))
}

/// Inserts an entry, and returns the token of the run that did.
async fn add<D: TestDb>(tx: &mut FencedTx<'_, D::Db, Named>, name: &str) -> Result<i64, Error> {
    let insert = AssertSqlSafe(format!("INSERT INTO entries VALUES ('{name}')"));
    tx.terminal(sqlx::query(insert)).await?;
    Ok(tx.fence_token().get())
}

async fn debit<D: TestDb>(ctx: &Ctx<D>) -> Result<i64, Error> {
    ctx.step("debit", async |tx| add::<D>(tx, "debit").await).await
}

async fn entries<D: TestDb>(db: &D) -> Vec<String> {
    let rows = db.sql("SELECT name FROM entries ORDER BY name").await.values;
    rows.into_iter().flatten().flatten().collect()
}
