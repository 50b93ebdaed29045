//! Measures the throughput and the CPU time of a burst, and prints the medians.

use std::{collections::HashMap, fs};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

/// Linux reports a process's CPU time in hundredths of a second.
const MS_PER_TICK: f64 = 10.0;

/// The nanoseconds of CPU time of each server process, which includes the background ones.
const READ_SERVER_TIMES: &str = "
    SELECT pid, split_part(stat, ' ', 1)::bigint
    FROM pg_stat_activity, pg_read_file('/proc/' || pid || '/schedstat', 0, 100, true) stat
    WHERE stat <> ''";

/// The result of one burst. The CPU times are for one job.
#[derive(Deserialize, Serialize)]
pub struct Figures {
    pub name: String,
    pub jobs_per_second: f64,
    pub client_ms: f64,
    pub server_ms: f64,
}

/// The CPU time that this process and the server have used so far.
pub struct CpuTime {
    client_ms: f64,
    server_ns: HashMap<i32, i64>,
}

impl CpuTime {
    pub async fn read(pool: &PgPool) -> Result<Self> {
        let server = sqlx::query_as(READ_SERVER_TIMES).fetch_all(pool).await?;
        let stat = fs::read_to_string("/proc/self/stat")?;
        let (_, fields) = stat.rsplit_once(") ").context("/proc/self/stat has no name")?;
        let user_and_system = fields.split(' ').skip(11).take(2);
        let ticks: f64 = user_and_system.map(str::parse::<f64>).sum::<Result<_, _>>()?;
        Ok(Self { client_ms: ticks * MS_PER_TICK, server_ns: HashMap::from_iter(server) })
    }

    pub fn client_ms_since(&self, earlier: &Self) -> f64 {
        self.client_ms - earlier.client_ms
    }

    pub fn server_ms_since(&self, earlier: &Self) -> f64 {
        let before = |pid: &i32| earlier.server_ns.get(pid).copied().unwrap_or(0);
        self.server_ns.iter().map(|(pid, time)| time - before(pid)).sum::<i64>() as f64 / 1e6
    }
}

/// Each ratio is from within a round, and compares a row's throughput with that of the first row.
pub fn print(rounds: &[Vec<Figures>]) {
    println!("median of {} rounds", rounds.len());
    println!("{:<24} jobs/s  client ms  server ms  ratio (range)", "");
    let middle = rounds.len() / 2;
    for (at, row) in rounds[0].iter().enumerate() {
        let median = |figure: fn(&Figures) -> f64| {
            sorted(rounds.iter().map(|round| figure(&round[at])))[middle]
        };
        let ratio = |round: &Vec<Figures>| round[at].jobs_per_second / round[0].jobs_per_second;
        let ratios = sorted(rounds.iter().map(ratio));
        println!(
            "{:<24} {:>6.0} {:>10.2} {:>10.2} {:>6.2} ({:.2}–{:.2})",
            row.name,
            median(|it| it.jobs_per_second),
            median(|it| it.client_ms),
            median(|it| it.server_ms),
            ratios[middle],
            ratios[0],
            ratios[ratios.len() - 1]
        );
    }
}

fn sorted(numbers: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut numbers = Vec::from_iter(numbers);
    numbers.sort_by(f64::total_cmp);
    numbers
}
