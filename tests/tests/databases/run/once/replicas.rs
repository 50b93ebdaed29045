//! Sixteen replicas with clocks that are hours apart ask for the same periods, and some are killed.

use std::{
    process::Stdio,
    time::{Duration, SystemTime},
};

use fence_runtime::{Backend, Error, ErrorKind, RunError, Work};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{Job, job},
    process::{database_of_this_process, libfaketime, process, with_wrong_clock},
    seeded_rng,
    servers::TestDb,
    stepper::within,
    witness::whole_machine,
};
use sqlx::{AssertSqlSafe, Executor, IntoArguments, pool::PoolOptions};
use tokio::{process::Child, time::sleep};

conformance! { on postgres, sqlite, mysql, mariadb: each_period_is_done_once }

/// Each of another lease.
const PERIODS: i64 = 48;
const HALF_A_DAY: Duration = Duration::from_secs(12 * 3600);
const EFFECTS: &str = "SELECT count(*) FROM effects";
/// The environment variable that tells a replica when the periods begin.
const OFFSET: &str = "FENCE_TEST_OFFSET";

async fn each_period_is_done_once<D: TestDb>(db: D) {
    // On SQLite all processes share the host's clock, and only one can write.
    let (library, replicas) = match D::NAME {
        "sqlite" => (None, 4),
        _ => (Some(libfaketime()), 8),
    };
    let _busy = whole_machine().await;
    db.sql("CREATE TABLE effects (period BIGINT NOT NULL)").await;
    drop(db.fence().await);
    // All are in the midst of a period, so that none ends while the test runs.
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let offset = (now + HALF_A_DAY / 2).as_secs() % HALF_A_DAY.as_secs();
    let start = |replica: i64| {
        let mut replica_process = process("run::once::replicas::a_replica", db.url());
        if let Some(library) = &library {
            let wrong = format!("{:+}h", replica - replicas / 2);
            with_wrong_clock(&mut replica_process, library).env("FAKETIME", wrong);
        }
        replica_process.env(OFFSET, offset.to_string()).stdout(Stdio::null()).spawn().unwrap()
    };

    let mut running: Vec<Child> = (0..replicas).map(start).collect();
    let (mut rng, mut done) = (seeded_rng(), 0);
    while done < PERIODS {
        let next = PERIODS.min(done + rng.i64(1..12));
        eventually("they go on", async || db.int(EFFECTS).await >= next).await;
        done = db.int(EFFECTS).await;
        sleep(Duration::from_micros(rng.u64(0..5000))).await;
        let killed = rng.i64(0..replicas);
        running[killed as usize].kill().await.unwrap();
        running[killed as usize] = start(killed);
    }
    for mut replica in running {
        assert!(within("it has seen all done", replica.wait()).await.unwrap().success());
    }
    for (count, expected) in [
        (EFFECTS, PERIODS),
        ("SELECT count(DISTINCT period) FROM effects", PERIODS),
        ("SELECT count(*) FROM fenced_job_done", PERIODS),
        ("SELECT count(DISTINCT work_key) FROM fenced_job_done", 1),
    ] {
        assert_eq!(db.int(count).await, expected, "{count}");
    }
}

/// The process that [`each_period_is_done_once`] starts.
#[tokio::test]
#[ignore = "runs as a child process"]
async fn a_replica() {
    let url = database_of_this_process();
    match url.split(':').next() {
        Some("postgres") => ask::<sqlx::Postgres>(&url).await,
        Some("sqlite") => ask::<sqlx::Sqlite>(&url).await,
        _ => ask::<sqlx::MySql>(&url).await,
    }
}

/// Until each period is done.
async fn ask<DB: Backend>(url: &str)
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
    DB::Arguments: IntoArguments<DB>,
{
    let offset = Duration::from_secs(std::env::var(OFFSET).unwrap().parse().unwrap());
    let pool = PoolOptions::<DB>::new().max_connections(1).connect(url).await.unwrap();
    let fence = fence_tests::builder(pool).fenced_connections(1).build().await.unwrap();
    let mut left: Vec<i64> = (0..PERIODS).collect();
    fastrand::shuffle(&mut left);
    while let Some(period) = left.pop() {
        match fence.run(effect(period).work(Work::every(HALF_A_DAY, offset))).await {
            Ok(()) | Err(RunError::Done(_)) => {}
            Err(error) if error.is_contended() || error.is_lost() => left.insert(0, period),
            // On SQLite, if others kept the file busy for too long.
            Err(RunError::Fence(error) | RunError::Job(error))
                if matches!(error.kind(), ErrorKind::Database | ErrorKind::RolledBack) =>
            {
                eprintln!("{error}");
                left.insert(0, period);
            }
            Err(error) => panic!("{error}"),
        }
    }
}

fn effect<DB: Backend>(period: i64) -> Job<'static, DB, (), Error>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
    DB::Arguments: IntoArguments<DB>,
{
    job(format!("nightly:{period}"), move |ctx| {
        Box::pin(async move {
            ctx.complete(async |tx| {
                let sql = format!("INSERT INTO effects VALUES ({period})");
                tx.terminal(sqlx::query(AssertSqlSafe(sql))).await.map(drop)
            })
            .await
        })
    })
    .ttl(Duration::from_secs(1))
}
