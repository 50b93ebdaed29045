//! Compares the CPU time for each job between releases of fence and a baseline without fencing.
//! All variants run at the same time, so that a noisy machine slows them alike.
//!
//! `cargo bench -p fence-tests --features servers --bench side_by_side -- DATABASE [OPTION…]
//! [RELEASE…]`, on Linux.
//!
//! | argument | meaning |
//! |---|---|
//! | `postgres`, `mysql`, `mariadb`, `sqlite` | the database. Its settings decide on durability |
//! | `transaction` | single transactions beside a tuned pool, not a burst beside a lock table |
//! | `step` | the same with steps |
//! | `idle` | on PostgreSQL: registration, memory, idle statements and the start delay |
//! | `replicas` | on PostgreSQL: bursts that one, four and eight replicas share |
//! | `delayed` | a proxy adds 1 to 2 ms each way |
//! | a git revision, or the path of a built contender | runs that in place of the default releases |

mod cpu;
mod idle;
mod replicas;
#[path = "../runner/mod.rs"]
mod runner;
mod variant;

use std::time::{Duration, Instant, UNIX_EPOCH};

use fence_tests::{
    proxy::Mode,
    servers::{MariaDb, MySqlDb, PostgresDb, SqliteDb, TestDb},
};
use futures_util::future::join_all;
use runner::sorted;
use tokio::time::sleep;
use variant::{Variant, WORKING_TREE, program};

const ROUNDS: usize = 5;
/// The schedule of the contender's burst.
const PERIOD: Duration = Duration::from_secs(12);
/// The length of a round of single transactions.
const TURN: Duration = Duration::from_secs(3);
/// Time for the work that follows a job's commit, such as the release of its connection.
const SETTLING: Duration = Duration::from_millis(200);

struct Options {
    workload: &'static str,
    delay: Option<Mode>,
    releases: Vec<String>,
}

/// The result of one variant in one round. Times are microseconds of CPU for each job.
struct Figures {
    client: f64,
    server: f64,
    rate: f64,
}

impl Figures {
    fn cpu(&self) -> f64 {
        self.client + self.server
    }
}

fn main() {
    runner::main(async {
        let mut arguments: Vec<String> = std::env::args().skip(1).collect();
        let mut has = |word: &str| arguments.extract_if(.., |it| it == word).count() > 0;
        let [_, delayed, mysql, mariadb, sqlite, _] =
            ["--bench", "delayed", "mysql", "mariadb", "sqlite", "postgres"].map(&mut has);
        let workload = ["transaction", "step"].into_iter().find(|it| has(it)).unwrap_or("burst");
        let is_idle = has("idle");
        let has_replicas = has("replicas");
        if arguments.is_empty() {
            arguments = vec!["34ec587b".to_owned(), WORKING_TREE.to_owned()];
        }
        if is_idle {
            return idle::compare(PostgresDb::open().await, &arguments).await;
        }
        if has_replicas {
            return replicas::compare(PostgresDb::open().await, &arguments).await;
        }
        let delay = delayed.then_some(Mode::Delay(Duration::from_millis(1)));
        let options = Options { workload, delay, releases: arguments };
        match (mysql, mariadb, sqlite) {
            (true, ..) => compare(MySqlDb::open().await, 720, &options).await,
            (_, true, _) => compare(MariaDb::open().await, 600, &options).await,
            (.., true) => compare(SqliteDb::open().await, 2000, &options).await,
            _ => compare(PostgresDb::open().await, 1200, &options).await,
        }
    });
}

/// `all_jobs`: how many jobs the releases together can finish well within a period.
async fn compare<D: TestDb>(db: D, all_jobs: usize, options: &Options) {
    let Options { workload, delay, releases } = options;
    let is_burst = *workload == "burst";
    let jobs = all_jobs / releases.len().max(2) / if delay.is_some() { 2 } else { 1 };
    let baseline = if is_burst { "lock table" } else { "tuned pool" };
    let programs =
        Vec::from_iter(releases.iter().map(|release| program(release, *workload == "step")));
    let mut variants =
        vec![Variant::start(db.another().await, &programs[0], (baseline, jobs), *delay).await];
    // So that all bursts are registered in the same period.
    if is_burst {
        sleep(until_next(PERIOD)).await;
    }
    let started = programs.iter().map(async |program| {
        Variant::start(db.another().await, program, (workload, jobs), *delay).await
    });
    variants.extend(join_all(started).await);

    // The first round opens the connections and prepares the statements.
    round(&mut variants, is_burst).await;
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        rounds.push(round(&mut variants, is_burst).await);
    }
    println!("{}, {workload} of {jobs} rows: median of {ROUNDS} rounds", db.product());
    print([baseline].into_iter().chain(releases.iter().map(String::as_str)), &rounds);
}

/// Each ratio is from within a round. Above 1, the variant is the faster one.
fn print<'n>(names: impl Iterator<Item = &'n str>, rounds: &[Vec<Figures>]) {
    println!(
        "{:<16} client µs  server µs  jobs/s  ÷ baseline by rate, by CPU  ÷ first release by CPU",
        ""
    );
    for (at, name) in names.enumerate() {
        let all = |figure: &dyn Fn(&[Figures]) -> f64| sorted(rounds.iter().map(|it| figure(it)));
        let median = |figure: &dyn Fn(&[Figures]) -> f64| all(figure)[ROUNDS / 2];
        let by_cpu = |other: usize| all(&|round| round[other].cpu() / round[at].cpu());
        let to_first = by_cpu(1);
        println!(
            "{name:<16} {:>9.0} {:>10.0} {:>7.0} {:>18.2} {:>8.2} {:>9.2} ({:.2}–{:.2})",
            median(&|round| round[at].client),
            median(&|round| round[at].server),
            median(&|round| round[at].rate),
            median(&|round| round[at].rate / round[0].rate),
            by_cpu(0)[ROUNDS / 2],
            to_first[ROUNDS / 2],
            to_first[0],
            to_first[ROUNDS - 1],
        );
    }
}

/// The baseline, which is the first variant, keeps running until the last burst has ended.
async fn round<D: TestDb>(variants: &mut [Variant<D>], is_burst: bool) -> Vec<Figures> {
    if is_burst {
        sleep(until_next(PERIOD).saturating_sub(SETTLING * 3)).await;
    }
    let before = join_all(variants.iter().map(Variant::cpu)).await;
    if is_burst {
        assert!(until_next(PERIOD) < PERIOD / 2, "the machine is too busy to start a round");
        sleep(until_next(PERIOD)).await;
    }
    let start = Instant::now();
    let (looping, bursts) = variants.split_at_mut(if is_burst { 1 } else { variants.len() });
    let finish = async |it: &mut Variant<D>| (it.next_figure().await, start.elapsed());
    join_all(looping.iter_mut().map(Variant::toggle)).await;
    let bursts = join_all(bursts.iter_mut().map(finish)).await;
    if !is_burst {
        sleep(TURN).await;
    }
    join_all(looping.iter_mut().map(Variant::toggle)).await;
    let finished = join_all(looping.iter_mut().map(finish)).await.into_iter().chain(bursts);
    assert!(start.elapsed() < PERIOD - SETTLING * 4, "the bursts took longer than their period");
    sleep(SETTLING).await;
    let after = join_all(variants.iter().map(Variant::cpu)).await;
    let figures = finished.zip(after.iter().zip(before)).map(|((jobs, took), (after, before))| {
        let [client, server] = [0, 1].map(|side| after[side].since(&before[side]) / jobs);
        Figures { client, server, rate: jobs / took.as_secs_f64() }
    });
    figures.collect()
}

fn until_next(period: Duration) -> Duration {
    let passed = UNIX_EPOCH.elapsed().unwrap().as_micros() % period.as_micros();
    period - Duration::from_micros(passed as u64)
}
