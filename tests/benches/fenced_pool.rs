//! The fenced pool: the CPU time of a write, the start and end of a run, and its memory.
//!
//! `cargo bench -p fence-tests --features servers --bench fenced_pool`

#[path = "side_by_side/cpu.rs"]
mod cpu;
mod runner;

use std::time::{Duration, Instant};

use cpu::Sample;
use fence_runtime::{Error, Fence};
use fence_tests::{
    app::eventually,
    jobs::job,
    parked::HOUR,
    pool_owner::{PoolOwner, through},
    servers::{MariaDb, MySqlDb, PostgresDb, TestDb},
};
use futures_util::future::join_all;
use runner::{resident_bytes, sorted};
use sqlx::{Executor, Pool, pool::PoolOptions};

const ROUNDS: usize = 21;
const CLIENTS: usize = 8;
const WRITES: usize = 250;
const RUNS: usize = 10_000;

fn main() {
    runner::main(async {
        measure(PostgresDb::open().await).await;
        measure(MySqlDb::open().await).await;
        measure(MariaDb::open().await).await;
    });
}

async fn measure<D: TestDb>(db: D)
where
    for<'p> &'p Pool<D::Db>: Executor<'p, Database = D::Db>,
{
    println!("{}", db.product());
    db.sql("CREATE TABLE items (id int PRIMARY KEY, n int)").await;
    for id in 0..CLIENTS {
        db.sql(format!("INSERT INTO items VALUES ({id}, 0)")).await;
    }
    let tuned = PoolOptions::new().max_connections(16).test_before_acquire(false);
    let service = tuned.connect_lazy_with(db.options("service"));
    let fence = db.builder(service.clone()).build().await.expect("a fence");
    compare_writes(&db, &fence, &service).await;
    time_starts::<D>(&fence).await;
    time_ends::<D>(&fence).await;
    watch_memory(&db, &fence).await;
}

/// The CPU time of one UPDATE on client and server, in microseconds.
async fn cpu_of_write<D: TestDb>(db: &D, pool: &Pool<D::Db>) -> f64
where
    for<'p> &'p Pool<D::Db>: Executor<'p, Database = D::Db>,
{
    let server = Sample::of_sessions(db).await;
    let client = Sample::of_process(std::process::id());
    join_all((0..CLIENTS).map(async |id| {
        let write = format!("UPDATE items SET n = n + 1 WHERE id = {id}");
        for _ in 0..WRITES {
            pool.execute(sqlx::query(sqlx::AssertSqlSafe(&*write))).await.expect("a write");
        }
    }))
    .await;
    let client = Sample::of_process(std::process::id()).since(&client);
    (client + Sample::of_sessions(db).await.since(&server)) / (CLIENTS * WRITES) as f64
}

async fn compare_writes<D: TestDb>(db: &D, fence: &Fence<D::Db>, service: &Pool<D::Db>)
where
    for<'p> &'p Pool<D::Db>: Executor<'p, Database = D::Db>,
{
    let owner = PoolOwner::with_pool(fence, "writes").await.expect("a run");
    let fenced = owner.pool();
    let mut ratios = Vec::new();
    for _ in 0..=ROUNDS {
        let plain = cpu_of_write(db, service).await;
        ratios.push(cpu_of_write(db, &fenced).await / plain);
    }
    // The first round opens the connections.
    let ratios = sorted(ratios.into_iter().skip(1));
    let [low, median, high] = [1, 2, 3].map(|quarter| ratios[ROUNDS * quarter / 4]);
    println!("  CPU time of a write: {median:.3} × a plain one ({low:.3}–{high:.3})");
    owner.end().await.expect("the run ends");
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Variant {
    WithoutTheOption,
    OnlyTheDrain,
    DrainAndFirstSession,
}

/// Returns the time from the call of `run` until the job can send its first query.
async fn run_once<D: TestDb>(fence: &Fence<D::Db>, variant: Variant) -> Duration {
    let called = Instant::now();
    let empty = job("runs", move |ctx| {
        Box::pin(async move {
            if variant == Variant::DrainAndFirstSession {
                ctx.fenced_pool().await?;
            }
            Ok::<_, Error>(called.elapsed())
        })
    });
    let empty = if variant == Variant::WithoutTheOption { empty } else { empty.fenced_pool() };
    fence.run(empty.ttl(HOUR)).await.expect("a run")
}

async fn time_starts<D: TestDb>(fence: &Fence<D::Db>) {
    for variant in [Variant::WithoutTheOption, Variant::OnlyTheDrain, Variant::DrainAndFirstSession]
    {
        let mut times = Vec::new();
        for _ in 0..101 {
            times.push(run_once::<D>(fence, variant).await.as_secs_f64() * 1e3);
            // Lets the server end the run's session, as between two periods.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        println!("  start of a run, {variant:?}: {:.1} ms", sorted(times.into_iter())[50]);
    }
}

/// Measures from the response to the job's last write until `run` returns.
async fn time_ends<D: TestDb>(fence: &Fence<D::Db>) {
    for completes in [false, true] {
        let mut times = Vec::new();
        for _ in 0..101 {
            let writes = job("runs", move |ctx| {
                Box::pin(async move {
                    let pool = ctx.fenced_pool().await?;
                    through::<D>(&pool, "UPDATE items SET n = n + 1 WHERE id = 0").await?;
                    let written = Instant::now();
                    if completes {
                        ctx.complete(async |_| anyhow::Ok(())).await?;
                    }
                    anyhow::Ok(written)
                })
            });
            let written = fence.run(writes.fenced_pool().ttl(HOUR)).await.expect("a run");
            times.push(written.elapsed().as_secs_f64() * 1e3);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let end = if completes { "`ctx.complete`" } else { "a return" };
        println!("  end of a run with {end}: {:.1} ms", sorted(times.into_iter())[50]);
    }
}

async fn watch_memory<D: TestDb>(db: &D, fence: &Fence<D::Db>) {
    let sessions = async || db.view().pids("service").await.len();
    let before = sessions().await;
    for run in 1..=RUNS {
        run_once::<D>(fence, Variant::DrainAndFirstSession).await;
        if run == RUNS / 10 || run == RUNS / 2 || run == RUNS {
            println!("  after {run} runs: {:.1} MB", resident_bytes() as f64 / 1e6);
        }
    }
    eventually("no session is left", async || sessions().await <= before).await;
    println!("  sessions: {before} before, {} after", sessions().await);
}
