//! A mailing reaches each address once, although its process crashes again and again. One address
//! is invalid, and the provider never responds for another.
//!
//! Run it with `cargo run --example mailing`, or add `-- --rows 200000`.

mod job;
mod mailer;
#[cfg(test)]
mod tests;

use std::{
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, bail};
use clap::Parser;
use fence_runtime::Fence;
use sqlx::{
    SqlitePool, query, query_as,
    sqlite::{SqliteConnectOptions, SqliteJournalMode},
};
use tokio::{process::Command, time::sleep};

use self::{job::Config, mailer::Mailer};

const CONFIG: Config = Config {
    ttl: Duration::from_secs(3),
    at_once: NonZeroUsize::new(16).unwrap(),
    timeout: Duration::from_millis(500),
    retry_seconds: 3600,
    attempts: 5,
};

const RECIPIENTS: &str = "
    INSERT INTO deliveries (address) VALUES ('invalid'), ('silent@example.com');
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < $1)
    INSERT INTO deliveries (address) SELECT 'reader' || i || '@example.com' FROM n";

#[derive(Parser)]
struct Args {
    /// The number of valid addresses
    #[arg(long, default_value_t = 2000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rows: u32,
    /// Run as the replica that crashes, with its files in this directory
    #[arg(long, hide = true)]
    replica: Option<PathBuf>,
}

async fn connect(directory: &Path) -> Result<SqlitePool> {
    let options = SqliteConnectOptions::new()
        .filename(directory.join("mailing.db"))
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Wal);
    Ok(SqlitePool::connect_with(options).await?)
}

/// Sends about a third of the emails and crashes, unless nothing is due before that.
async fn replica(directory: &Path, rows: u32) -> Result<()> {
    let pool = connect(directory).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let mailer = Mailer::new(&directory.join("requests"), u64::from(rows / 3 + 250))?;
    let stop_when_idle = async {
        let due = "SELECT 1 FROM deliveries WHERE status = 'open' AND due_at <= unixepoch()";
        while query(due).fetch_optional(&pool).await?.is_some() {
            sleep(Duration::from_millis(100)).await;
        }
        fence.shutdown(Duration::from_secs(5)).await;
        Ok(())
    };
    tokio::select! {
        stopped = stop_when_idle => stopped,
        () = fence.scheduler().continuous(|| job::deliver(&mailer, &CONFIG)).run() => Ok(()),
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = Args::parse();
    if let Some(directory) = &args.replica {
        return replica(directory, args.rows).await;
    }
    let directory = tempfile::tempdir()?;
    let pool = connect(directory.path()).await?;
    sqlx::raw_sql(job::TABLES).execute(&pool).await?;
    query(RECIPIENTS).bind(args.rows).execute(&pool).await?;

    let mut replica = Command::new(std::env::current_exe()?);
    replica.arg(format!("--rows={}", args.rows)).arg("--replica").arg(directory.path());
    loop {
        match replica.status().await?.code() {
            Some(0) => break,
            Some(mailer::CRASHED) | None => println!("the replica has crashed; another takes over"),
            Some(code) => bail!("the replica has failed with exit code {code}"),
        }
    }

    let counts = query_as("SELECT status, count(*) FROM deliveries GROUP BY 1 ORDER BY 1");
    let counts: Vec<(String, i64)> = counts.fetch_all(&pool).await?;
    for (status, count) in counts {
        println!("{status}: {count}");
    }
    println!("provider: {}", mailer::summary(&directory.path().join("requests"))?);
    Ok(())
}
