//! The job of each example passes `assert_fenced`. Most examples have that test in their own file.
#![allow(dead_code, unreachable_pub, reason = "only the jobs of the examples run here")]

#[path = "../agent_plan/agent.rs"]
mod agent;
#[path = "../backfill/main.rs"]
mod backfill;
#[path = "../reconciliation/csv/mod.rs"]
mod csv;
#[path = "../reconciliation/dialect.rs"]
mod dialect;
#[path = "../reconciliation/job.rs"]
mod job;
#[path = "../reconciliation/ledger.rs"]
mod ledger;
#[path = "../mailing/main.rs"]
mod mailing;
#[path = "../outbox/main.rs"]
mod outbox;
#[path = "../payout/main.rs"]
mod payout;
#[path = "../platform_cron.rs"]
mod platform_cron;
#[path = "../reconciliation/queries.rs"]
mod queries;
#[path = "../quickstart/main.rs"]
mod quickstart;
#[path = "../service/job.rs"]
mod service;
#[path = "../shards.rs"]
mod shards;
#[path = "../agent_plan/tools.rs"]
mod tools;
#[path = "../sea_orm.rs"]
mod with_sea_orm;

use std::fs;

use clap::{Args, FromArgMatches};
use fence_runtime::{Fence, testing::assert_fenced};
use sqlx::{Sqlite, SqlitePool};

async fn fence_with(pool: &SqlitePool, tables: &'static str) -> Fence<Sqlite> {
    sqlx::raw_sql(tables).execute(pool).await.unwrap();
    Fence::builder(pool.clone()).migrate().build().await.unwrap()
}

#[sqlx::test]
async fn the_quickstart_is_fenced(pool: SqlitePool) {
    let fence = fence_with(&pool, quickstart::TABLES).await;
    let reset = "UPDATE entries SET closing = NULL";
    let setup = async || Ok(sqlx::raw_sql(reset).execute(&pool).await.map(drop)?);
    assert_fenced(&fence, setup, || quickstart::close_books("2026-01", async {})).await;
}

#[sqlx::test]
async fn the_billing_is_fenced(pool: SqlitePool) {
    let fence = fence_with(&pool, service::TABLES).await;
    let reset = "DELETE FROM orders; INSERT INTO orders VALUES ('alba', 350, 0, NULL)";
    let setup = async || Ok(sqlx::raw_sql(reset).execute(&pool).await.map(drop)?);
    assert_fenced(&fence, setup, || service::bill("alba".into(), "test")).await;
}

#[sqlx::test]
async fn the_agent_is_fenced(pool: SqlitePool) {
    let fence = fence_with(&pool, "CREATE TABLE tasks (id PRIMARY KEY, version, summary)").await;
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("sent")).unwrap();
    fs::write(directory.path().join("web.log"), "POST /pay 502\n").unwrap();
    let plans: Vec<agent::Plan> =
        serde_json::from_str(include_str!("../agent_plan/plans.json")).unwrap();
    let reset = "REPLACE INTO tasks (id) VALUES ('a')";
    let setup = async || Ok(sqlx::raw_sql(reset).execute(&pool).await.map(drop)?);
    assert_fenced(&fence, setup, || agent::follow("a", &plans[0], directory.path(), None)).await;
}

#[sqlx::test]
async fn the_reconciliation_is_fenced(pool: SqlitePool) {
    let fence = fence_with(&pool, <Sqlite as dialect::Dialect>::SCHEMA).await;
    let directory = tempfile::tempdir().unwrap();
    let mut arguments = vec!["reconciliation".to_owned()];
    for (side, cents) in [("ours", 100), ("bank", 200)] {
        let file = directory.path().join(side);
        fs::write(&file, format!("reference,booked_on,amount_cents\nA,2026-01-05,{cents}\n"))
            .unwrap();
        arguments.push(format!("--{side}={}", file.display()));
    }
    let matches = csv::Files::augment_args(clap::Command::new("test")).get_matches_from(arguments);
    let files = || csv::Files::from_arg_matches(&matches).unwrap();
    let reset = "DELETE FROM reconciliation_differences;
        REPLACE INTO reconciliation_runs (run_id, ours_entries, bank_entries, total)
        VALUES (1, 1, 1, 1)";
    let setup = async || Ok(sqlx::raw_sql(reset).execute(&pool).await.map(drop)?);
    assert_fenced(&fence, setup, || job::reconcile(1, files())).await;
}
