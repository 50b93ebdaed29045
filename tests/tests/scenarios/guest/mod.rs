//! fence with its default settings, beside what an ordinary service has.

// Some functions and imports serve only the tests on servers.
#![cfg_attr(not(feature = "servers"), allow(dead_code, unused_imports))]

mod advice;
mod configuration;
mod connections;
#[cfg(feature = "servers")]
mod fan_out;
mod further_connections;
mod hidden_sqlx;
mod logs;
mod messages;
#[cfg(feature = "servers")]
mod probe;
mod protected_setup;
mod runtimes;
#[cfg(feature = "servers")]
mod shards;
mod tenants;
mod tools;

use std::time::Duration;

use anyhow::Result;
use fence_runtime::{Fence, FenceCtx, Work};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{Job, job, token_of},
    owner::Named,
    parked::HOUR,
    servers::{SqliteDb, TestDb},
    stepper::{Gate, within},
};

const ENTRIES: &str = "CREATE TABLE entries (n integer)";
const INSERT: &str = "INSERT INTO entries VALUES (1)";
const COUNT: &str = "SELECT count(*) FROM entries";

type Ctx<D> = FenceCtx<<D as TestDb>::Db, Named>;
type TestJob<D> = Job<'static, <D as TestDb>::Db, (), anyhow::Error>;

async fn insert<D: TestDb>(ctx: &Ctx<D>) -> Result<()> {
    ctx.execute(sqlx::query(INSERT)).await?;
    Ok(())
}

fn inserts<D: TestDb>(lease: &str) -> TestJob<D> {
    job(lease, |ctx| Box::pin(insert::<D>(ctx)))
}

fn inserts_after<D: TestDb>(gate: &Gate) -> TestJob<D> {
    let gate = gate.clone();
    inserts::<D>("gated").after(async move { gate.stop().await })
}
