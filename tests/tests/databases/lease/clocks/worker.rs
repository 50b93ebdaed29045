//! Workers whose own clock is an hour wrong and then jumps by two hours: real processes, under
//! `libfaketime`. Not on SQLite, where all processes share the host's clock.

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, SystemTime},
};

use fence_runtime::{Backend, Error, Fence, FenceToken};
use fence_tests::{
    app::{RUNS, complete_on, eventually, status},
    conformance,
    jobs::{job, token_of},
    parked::{OFTEN, renewals},
    process::{database_of_this_process, libfaketime, process, with_wrong_clock},
    servers::TestDb,
    stepper::within,
    witness::real_time,
};
use sqlx::{Encode, Executor, IntoArguments, Pool, Type};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdout},
};

use super::LEASE;

conformance! { on postgres, mysql, mariadb: a_worker_whose_clock_is_wrong_and_jumps }

const TTL: Duration = Duration::from_secs(3);
const HOUR: i64 = 3600;

async fn a_worker_whose_clock_is_wrong_and_jumps<D: TestDb>(db: D) {
    let library = libfaketime();
    real_time(&db, TTL).await;
    db.sql(RUNS).await;
    let fence = db.fence().await;
    for (round, wrong) in [HOUR, -HOUR].into_iter().enumerate() {
        db.sql("UPDATE runs SET status = 'new'").await;
        let mut worker = Worker::start(&library, &db, wrong).await;
        let (token, clock) = worker.says("held").await;
        assert!((clock - now() - wrong).abs() < 60, "its clock is not wrong: {clock} at {}", now());
        // The worker is the only holder, before and after its clock has jumped.
        held(&fence).await;
        worker.set(-wrong);
        held(&fence).await;
        worker.go_on().await;
        let (same, clock) = worker.says("done").await;
        assert!(
            (clock - now() + wrong).abs() < 60,
            "its clock has not jumped: {clock} at {}",
            now()
        );
        assert_eq!((same, status(&db).await.as_str()), (token, "done"));
        within("it ends", worker.process.wait()).await.unwrap();
        assert_eq!(
            fence.run(token_of(LEASE)).await.unwrap(),
            token + 1,
            "released, and not expired: round {round}"
        );

        // A worker that dies keeps the lease for its time to live, by the server's clock.
        let mut worker = Worker::start(&library, &db, wrong).await;
        let (token, _) = worker.says("held").await;
        worker.process.kill().await.unwrap();
        eventually("it is free", async || {
            fence.run(token_of(LEASE)).await.is_ok_and(|next| next == token + 1)
        })
        .await;
    }
}

/// The lease is renewed, and nobody else can acquire it.
async fn held<DB: Backend>(fence: &Fence<DB>) {
    for _ in 0..5 {
        renewals(fence, LEASE, 3).await;
        assert!(fence.run(token_of(LEASE)).await.unwrap_err().is_contended());
    }
}

fn now() -> i64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() as i64
}

/// A process of its own that holds the lease.
struct Worker {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
    clock: PathBuf,
}

impl Worker {
    async fn start(library: &Path, db: &impl TestDb, wrong: i64) -> Self {
        let clock = std::env::temp_dir().join(format!(
            "fence-tests-clock-{}-{}",
            db.product(),
            std::process::id()
        ));
        set(&clock, wrong);
        let mut process = process("lease::clocks::worker::a_worker", db.url());
        let mut process = with_wrong_clock(&mut process, library)
            .env("FAKETIME_TIMESTAMP_FILE", &clock)
            .env("FAKETIME_NO_CACHE", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, lines, clock }
    }

    fn set(&self, wrong: i64) {
        set(&self.clock, wrong);
    }

    /// Waits until the worker prints `what`; returns its fencing token and the time by its clock.
    async fn says(&mut self, what: &str) -> (i64, i64) {
        let line = async {
            while let Some(line) = self.lines.next_line().await.unwrap() {
                let words: Vec<_> = line.split(' ').collect();
                if let [word, token, clock] = words[..]
                    && word == what
                {
                    return (token.parse().unwrap(), clock.parse().unwrap());
                }
            }
            panic!("it ended before it was {what}")
        };
        within(&format!("the worker says {what:?}"), line).await
    }

    async fn go_on(&mut self) {
        self.process.stdin.as_mut().unwrap().write_all(b"\n").await.unwrap();
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        _ = std::fs::remove_file(&self.clock);
    }
}

/// By a rename: otherwise the worker might read a file that is only half written.
fn set(clock: &Path, wrong: i64) {
    let new = clock.with_extension("new");
    std::fs::write(&new, format!("{wrong:+}\n")).unwrap();
    std::fs::rename(new, clock).unwrap();
}

/// The process that [`Worker`] starts.
#[tokio::test]
#[ignore = "runs as a child process"]
async fn a_worker() {
    let url = database_of_this_process();
    if url.starts_with("postgres") {
        work::<sqlx::Postgres>(&url).await;
    } else {
        work::<sqlx::MySql>(&url).await;
    }
}

async fn work<DB: Backend>(url: &str)
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
    DB::Arguments: IntoArguments<DB>,
    FenceToken: Type<DB> + for<'q> Encode<'q, DB>,
{
    let fence =
        fence_tests::builder(Pool::<DB>::connect(url).await.unwrap()).build().await.unwrap();
    let run = fence.run(
        job(LEASE, |ctx| {
            Box::pin(async move {
                println!("held {} {}", ctx.fence_token(), now());
                BufReader::new(tokio::io::stdin()).lines().next_line().await.unwrap();
                ctx.execute(sqlx::query(complete_on::<DB>()).bind(ctx.fence_token())).await?;
                println!("done {} {}", ctx.fence_token(), now());
                Ok::<_, Error>(())
            })
        })
        .ttl(TTL)
        .renew(OFTEN)
        .wait(Duration::from_secs(10)),
    );
    run.await.unwrap();
}
