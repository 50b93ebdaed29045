//! An agent investigates an incident, and its plan is replaced during a slow tool call. The new
//! plan fails half-way, and resumes without repeating a finished call.
//!
//! Run it with `cargo run --example agent_plan`.

mod agent;
mod tools;

use std::fs;

use agent::{Plan, follow};
use fence_runtime::{Fence, RunError};
use sqlx::{SqlitePool, sqlite::SqliteConnectOptions};
use tokio::sync::Barrier;

const TABLE: &str = "CREATE TABLE tasks (id text PRIMARY KEY, version int, summary text)";
const NEW_TASK: &str = "INSERT INTO tasks (id) VALUES (hex(randomblob(16))) RETURNING id";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let temporary = tempfile::tempdir()?;
    let directory = temporary.path();
    fs::create_dir(directory.join("sent"))?;
    fs::write(directory.join("web.log"), "GET /cart 200\nPOST /pay 502\nPOST /pay 502\n")?;
    let [old, new]: [Plan; 2] = serde_json::from_str(include_str!("plans.json"))?;

    let options = SqliteConnectOptions::new().filename(directory.join("agent.db"));
    let pool = SqlitePool::connect_with(options.create_if_missing(true)).await?;
    sqlx::raw_sql(TABLE).execute(&pool).await?;
    let task: String = sqlx::query_scalar(NEW_TASK).fetch_one(&pool).await?;
    // Two replicas, which share only the database.
    let a = Fence::builder(pool.clone()).migrate().build().await?;
    let b = Fence::builder(pool.clone()).build().await?;

    let stall = Barrier::new(2);
    let first = async {
        match a.run(follow(&task, &old, directory, Some(&stall))).await {
            Err(error) if error.is_superseded() => {
                println!("plan 1 has lost the lease, and its result is rejected")
            }
            result => result?,
        }
        anyhow::Ok(())
    };
    let second = async {
        stall.wait().await;
        println!("plan 2 arrives while plan 1 waits for a tool");
        if let Err(RunError::Job(_)) = b.run(follow(&task, &new, directory, None)).await {
            println!("plan 2 fails, because db.log is missing; it is retried");
        }
        fs::write(directory.join("db.log"), "checkpoint\ndeadlock on orders\ndeadlock on stock\n")?;
        b.run(follow(&task, &new, directory, None)).await?;
        stall.wait().await;
        anyhow::Ok(())
    };
    tokio::try_join!(first, second)?;

    match a.run(follow(&task, &old, directory, None)).await {
        Err(RunError::Superseded(_)) => println!("a retry of plan 1 is skipped"),
        result => result?,
    }

    let state = sqlx::query_as("SELECT version, summary FROM tasks");
    let (version, summary): (i64, String) = state.fetch_one(&pool).await?;
    println!("summary of plan {version}: {summary}");
    println!("messages sent: {}", fs::read_dir(directory.join("sent"))?.count());
    Ok(())
}
