//! Compares fence with two queues and a lock table, in a burst of jobs that are due together.
//!
//! `cargo run --release --manifest-path tests/burst/Cargo.toml`. It needs Docker with host
//! networking. `tests/benches/README.md` has the method and the results.

mod contenders;
mod server;
mod workload;

use std::{env, process::Stdio};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::{
    contenders::Contender,
    server::Server,
    workload::{JOBS, Workload},
};

const ROUNDS: usize = 5;

#[tokio::main]
async fn main() -> Result<()> {
    match &Vec::from_iter(env::args().skip(1))[..] {
        [] => compare().await,
        [name, url] => {
            let contender = Contender::ALL.into_iter().find(|it| it.name() == name);
            let contender = contender.with_context(|| format!("there is no contender {name:?}"))?;
            let workload = Workload::new(url).await?;
            let seconds = contender.run(&workload).await?.as_secs_f64();
            workload.check().await?;
            println!("{}", JOBS as f64 / seconds);
            Ok(())
        }
        _ => anyhow::bail!("give no arguments, or one contender and the URL of an empty database"),
    }
}

async fn compare() -> Result<()> {
    let server = Server::start().await?;
    let mut rounds = Vec::new();
    for round in 1..=ROUNDS {
        eprintln!("round {round} of {ROUNDS}");
        let mut rates = Vec::new();
        for contender in Contender::ALL {
            rates.push(jobs_per_second(contender, &server.new_database().await?).await?);
        }
        rounds.push(rates);
    }
    println!("{JOBS} jobs, median of {ROUNDS} rounds");
    println!("{:<16} {:>6}  fence's ratio (range)", "", "jobs/s");
    for (at, contender) in Contender::ALL.into_iter().enumerate() {
        let rates = sorted(rounds.iter().map(|rates| rates[at]));
        // Each ratio is from within a round, whose first contender is fence.
        let ratios = sorted(rounds.iter().map(|rates| rates[0] / rates[at]));
        println!(
            "{:<16} {:>6.0}  {:.2} ({:.2}–{:.2})",
            contender.name(),
            rates[ROUNDS / 2],
            ratios[ROUNDS / 2],
            ratios[0],
            ratios[ROUNDS - 1]
        );
    }
    Ok(())
}

/// In a new process, so that no contender's background tasks slow the next one.
async fn jobs_per_second(contender: Contender, url: &str) -> Result<f64> {
    let mut command = Command::new(env::current_exe()?);
    let output = command
        .args([contender.name(), url])
        .stdout(Stdio::piped())
        .spawn()?
        .wait_with_output()
        .await?;
    ensure!(output.status.success(), "{} has failed", contender.name());
    Ok(String::from_utf8(output.stdout)?.trim().parse()?)
}

fn sorted(numbers: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut numbers = Vec::from_iter(numbers);
    numbers.sort_by(f64::total_cmp);
    numbers
}
