//! Reconciles our books with the bank's statement, on SQLite, PostgreSQL, MySQL or MariaDB.
//!
//! Read [`job`] and its [`queries`] first. `--once` runs only that job. By default, [`demo`]
//! freezes a worker process until another one takes over, and shows that the database rejects the
//! first worker's late write.

mod job;
mod queries;

mod connect;
mod csv;
#[cfg(unix)]
mod demo;
#[path = "../demo_signals.rs"]
mod demo_signals;
mod dialect;
mod ledger;
mod runs;

use std::{
    io::{Write as _, stdout},
    process::ExitCode,
};

use anyhow::{Context as _, anyhow};
use clap::Parser;
use fence_runtime::FencedJob as _;
use serde_json::{Value, json};

use crate::{
    connect::{Address, Database, Options},
    dialect::Dialect,
    runs::Run,
};

/// Reconciles our books with the bank's statement while a worker process is frozen and replaced.
///
/// Exit code: 0 success, 1 the run or a check failed, 2 invalid input, 130 interrupted.
#[derive(Parser)]
#[command(name = "reconciliation")]
struct Args {
    #[command(flatten)]
    files: csv::Files,
    /// sqlite://FILE (created if missing), postgres://USER@HOST/DATABASE or mysql://…; the results
    /// stay in the database [default: a temporary SQLite file]
    #[arg(long, value_name = "URL")]
    database_url: Option<String>,
    /// Run the job once in this process, without the demo
    #[arg(long)]
    once: bool,
    /// Print the result as a JSON object on the last line
    #[arg(long)]
    json: bool,
}

/// The last line of output in both formats, and anything that went wrong.
struct Report {
    text: String,
    json: Value,
    failures: Vec<String>,
}

#[tokio::main]
async fn main() -> ExitCode {
    #[cfg(unix)]
    if std::env::args_os().nth(1).is_some_and(|argument| argument == demo::worker::ARGUMENT) {
        return demo::worker::main().await.map_or_else(|e| fail(&e, 1), |()| ExitCode::SUCCESS);
    }
    // An interrupt drops the future, which kills the workers and removes the temporary directory.
    tokio::select! {
        code = start(Args::parse()) => code.unwrap_or_else(|invalid_input| fail(&invalid_input, 2)),
        () = demo_signals::interrupted() => ExitCode::from(130),
    }
}

async fn start(args: Args) -> anyhow::Result<ExitCode> {
    anyhow::ensure!(cfg!(unix) || args.once, "the demo needs Unix signals. Pass --once");
    let directory;
    let address = match &args.database_url {
        Some(url) => Address::Url(url.clone()),
        None => {
            directory = tempfile::tempdir().context("cannot create a temporary directory")?;
            Address::TemporaryFile(directory.path().join("reconciliation.sqlite3"))
        }
    };
    match address.parse()? {
        Database::MySql(options) => start_on::<sqlx::MySql>(options, address, args).await,
        Database::Postgres(options) => start_on::<sqlx::Postgres>(options, address, args).await,
        Database::Sqlite(options) => start_on::<sqlx::Sqlite>(options, address, args).await,
    }
}

async fn start_on<DB: Dialect>(
    options: Options<DB>,
    address: Address,
    args: Args,
) -> anyhow::Result<ExitCode> {
    let (ledgers, location) = (args.files.read()?, address.parse()?.location());
    let run = Run::<DB>::schedule(options, &ledgers).await;
    let run =
        run.with_context(|| format!("the {} database {location} cannot be used", DB::NAME))?;
    let outcome = async {
        let (ours, bank) = (ledgers.ours.len(), ledgers.bank.len());
        writeln!(stdout(), "Run {} on {}, {location}", run.id, run.server)?;
        writeln!(stdout(), "Entries: {ours} in our books, {bank} in the bank's statement")?;
        let report = match args.once {
            #[cfg(unix)]
            false => demo::show(&run, address, args.files).await?,
            _ => run_once(&run, args.files).await?,
        };
        writeln!(stdout(), "\n{}", if args.json { report.json.to_string() } else { report.text })?;
        if report.failures.is_empty() { Ok(()) } else { Err(anyhow!(report.failures.join("; "))) }
    };
    Ok(outcome.await.map_or_else(|error| fail(&error, 1), |()| ExitCode::SUCCESS))
}

async fn run_once<DB: Dialect>(run: &Run<DB>, files: csv::Files) -> anyhow::Result<Report> {
    // `boxed` is optional. It lets this job and the demo's share one compiled copy of `run`.
    let result = run.fence.run(job::reconcile(run.id, files).boxed()).await;
    let failures = result.err().iter().map(|error| format!("{error:#}")).collect();
    let summary = run.summary().await?;
    Ok(Report { text: summary.to_string(), json: json!(summary), failures })
}

/// Prints an error and those of its causes that its text does not already include.
fn fail(error: &anyhow::Error, code: u8) -> ExitCode {
    let causes = error.chain().map(ToString::to_string);
    let text = causes.reduce(|text, cause| match text.contains(&cause) {
        true => text,
        false => format!("{text}: {cause}"),
    });
    eprintln!("reconciliation: {}", text.unwrap_or_default());
    ExitCode::from(code)
}
