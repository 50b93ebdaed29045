//! Compares fence with two queues and a lock table, in a burst of jobs that are due together.
//!
//! `cargo run --release --manifest-path tests/burst/Cargo.toml -- [delayed] [CONTENDER…]`. It needs
//! Docker on Linux. `tests/benches/README.md` has the method and the results.

mod contenders;
mod delay;
mod figures;
mod server;
mod workload;

use std::{env, process::Stdio};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::{contenders::Contender, figures::Figures, server::Server, workload::Workload};

const ROUNDS: usize = 5;

#[tokio::main]
async fn main() -> Result<()> {
    let mut arguments = Vec::from_iter(env::args().skip(1));
    let is_delayed = arguments.extract_if(.., |it| it == "delayed").count() > 0;
    if let [name, url] = &arguments[..]
        && url.starts_with("postgres://")
    {
        let workload = Workload::new(url, is_delayed).await?;
        let figures = Contender::named(name)?.run(&workload).await?;
        println!("{}", serde_json::to_string(&figures)?);
        return Ok(());
    }
    let mut contenders = Contender::ALL.to_vec();
    if !arguments.is_empty() {
        let named: Vec<_> = Result::from_iter(arguments.iter().map(|it| Contender::named(it)))?;
        contenders.retain(|it| named.contains(it) || *it == Contender::ALL[0]);
    }
    compare(&contenders, is_delayed).await
}

async fn compare(contenders: &[Contender], is_delayed: bool) -> Result<()> {
    let server = Server::start().await?;
    let port = if is_delayed { delay::start_proxy(server.port).await? } else { server.port };
    let mut rounds = Vec::new();
    for round in 1..=ROUNDS {
        eprintln!("round {round} of {ROUNDS}");
        let mut rows = Vec::new();
        for contender in contenders {
            let url = server.url(port, &server.new_database().await?);
            rows.extend(measure(*contender, &url, is_delayed).await?);
        }
        rounds.push(rows);
    }
    figures::print(&rounds);
    Ok(())
}

/// In a new process, so that no contender's background tasks slow the next one.
async fn measure(contender: Contender, url: &str, is_delayed: bool) -> Result<Vec<Figures>> {
    let mut command = Command::new(env::current_exe()?);
    command.args([contender.name(), url]).args(is_delayed.then_some("delayed"));
    let output = command.stdout(Stdio::piped()).spawn()?.wait_with_output().await?;
    ensure!(output.status.success(), "{} has failed", contender.name());
    let mut rows: Vec<Figures> = serde_json::from_slice(&output.stdout).context("no figures")?;
    for (earlier_bursts, row) in rows.iter_mut().enumerate() {
        let period = if earlier_bursts > 0 { ", later period" } else { "" };
        row.name = format!("{}{period}", contender.name());
    }
    Ok(rows)
}
