//! A service that stops: `fence.shutdown`.

use std::{process::Stdio, time::Duration};

use fence_runtime::{Backend, Error, Fence, FenceCtx, OnLost, RunError};
use fence_tests::{
    app::{RUNS, count, eventually, insert},
    conformance,
    jobs::{Body, free_soon, job, token_of},
    owner::Named,
    parked::{HOUR, Parked},
    process::{database_of_this_process, process},
    proxy::{Mode, Proxy, Route},
    rounds, seeded_rng,
    servers::{ConnectOptionsOf, TestDb},
    stepper::within,
};
use sqlx::Pool;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    sync::oneshot,
    task::JoinHandle,
    time::timeout,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    jobs_have_time_to_end,
    who_does_not_end_is_dropped_and_named,
    a_pool_that_was_closed_first,
    a_lease_that_cannot_be_released_does_not_keep_it,
    a_process_that_is_told_to_stop,
    a_second_call_may_be_shorter,
    a_job_that_blocks_its_thread_is_named,
    a_job_that_is_always_ready_is_dropped,
}

mod on_a_server {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        a_lease_that_is_acquired_after_its_begin_is_released,
    }
    use super::a_lease_that_is_acquired_after_its_begin_is_released;
}

const LEASE: &str = "admin:reconciliation";

type Run = JoinHandle<Result<(), RunError<Error>>>;

/// Starts a job, and returns when it runs.
async fn start<DB: Backend>(
    fence: &Fence<DB>,
    on_lost: OnLost,
    body: impl for<'c> FnOnce(&'c FenceCtx<DB, Named>) -> Body<'c, (), Error> + Send + 'static,
) -> Run {
    let (begun, runs) = oneshot::channel();
    let job = job(LEASE, move |ctx| {
        let body = body(ctx);
        begun.send(()).unwrap();
        body
    });
    let run = tokio::spawn(fence.run(job.ttl(HOUR).on_lost(on_lost)));
    within("the job runs", runs).await.unwrap();
    run
}

/// Starts a job that never ends by itself.
async fn start_endless<DB: Backend>(fence: &Fence<DB>, on_lost: OnLost) -> Run {
    start(fence, on_lost, |_| Box::pin(std::future::pending())).await
}

async fn jobs_have_time_to_end<D: TestDb>(db: D) {
    db.sql(RUNS).await;
    let (fence, next) = (db.fence_as("a").await, db.fence_as("b").await);
    let run = start(&fence, OnLost::Drop, |ctx| {
        assert!(!ctx.is_stopping());
        Box::pin(async move {
            ctx.stopping().await;
            assert!(ctx.is_stopping());
            ctx.complete(async |tx| {
                insert::<D>(tx, 2).await.unwrap();
                Ok::<_, Error>(())
            })
            .await
        })
    })
    .await;
    let others = Parked::for_good(&next, "another").await;
    let mut waiting = Box::pin(fence.run(token_of("another").wait(HOUR)));
    assert!(timeout(Duration::from_millis(100), &mut waiting).await.is_err());
    let waiting = tokio::spawn(waiting);
    assert!(within("it ends", fence.shutdown(HOUR)).await.is_empty());
    run.await.unwrap().unwrap();
    for run in [waiting.await.unwrap(), fence.run(token_of("one more")).await] {
        let error = run.unwrap_err();
        assert!(matches!(error, RunError::ShuttingDown(_)) && error.is_skipped(), "{error}");
    }
    others.end().await;
    assert_eq!(count(&db, 2).await, 1);
    next.run(token_of(LEASE)).await.unwrap();
}

async fn who_does_not_end_is_dropped_and_named<D: TestDb>(db: D) {
    let next = db.fence_as("b").await;
    for on_lost in [OnLost::Drop, OnLost::Signal] {
        let fence = db.fence_as("a").await;
        let run = start_endless(&fence, on_lost).await;
        let late = within("it ends", fence.shutdown(Duration::from_millis(20))).await;
        assert!(late.len() == 1 && !late[0].is_running, "{late:?}");
        assert!(late[0].to_string().contains("was dropped"), "{}", late[0]);
        next.run(token_of(LEASE)).await.unwrap();
        let error = run.await.unwrap().unwrap_err();
        assert!(matches!(error, RunError::Stopped { last: None, .. }), "{error}");
        assert!(error.to_string().contains("grace period; no fenced transaction"), "{error}");
    }
}

async fn a_second_call_may_be_shorter<D: TestDb>(db: D) {
    let fence = db.fence_as("a").await;
    let run = start_endless(&fence, OnLost::Drop).await;
    let (first, second) = within("both end", async {
        tokio::join!(fence.shutdown(HOUR), fence.shutdown(Duration::ZERO))
    })
    .await;
    assert_eq!((first.len(), second.len()), (1, 1));
    assert!(matches!(run.await.unwrap(), Err(RunError::Stopped { .. })));
}

async fn a_job_that_blocks_its_thread_is_named<D: TestDb>(db: D) {
    let (fence, next) = (db.fence_as("a").await, db.fence_as("b").await);
    let (begun, runs) = oneshot::channel();
    let (go_on, blocked) = std::sync::mpsc::channel::<()>();
    let blocks = job(LEASE, move |_| {
        Box::pin(async move {
            begun.send(()).unwrap();
            _ = blocked.recv();
            Ok::<_, Error>(())
        })
    });
    let run = fence.run(blocks.ttl(HOUR));
    let here = tokio::runtime::Handle::current();
    let run = tokio::task::spawn_blocking(move || here.block_on(run));
    within("the job runs", runs).await.unwrap();
    let late = within("it gives up", fence.shutdown(Duration::ZERO)).await;
    assert!(late.len() == 1 && late[0].is_running, "{late:?}");
    assert!(next.run(token_of(LEASE)).await.unwrap_err().is_contended());
    go_on.send(()).unwrap();
    run.await.unwrap().unwrap();
    next.run(token_of(LEASE)).await.unwrap();
}

async fn a_pool_that_was_closed_first<D: TestDb>(db: D) {
    let (fence, next) = (db.fence_as("a").await, db.fence_as("b").await);
    let run = start_endless(&fence, OnLost::Drop).await;
    fence.unfenced("it is closed").close().await;
    let refused = fence.run(token_of("another").ttl(HOUR)).await.unwrap_err();
    assert!(matches!(refused, RunError::Fence(_)), "{refused}");
    assert_eq!(within("it ends", fence.shutdown(Duration::ZERO)).await.len(), 1);
    next.run(token_of(LEASE)).await.unwrap();
    assert!(matches!(run.await.unwrap(), Err(RunError::Stopped { .. })));
}

async fn a_lease_that_cannot_be_released_does_not_keep_it<D: TestDb>(db: D) {
    let (fence, next) = (db.fence_as("a").await, db.fence_as("b").await);
    let run = start_endless(&fence, OnLost::Drop).await;
    let mut somebody = db.session("somebody").await;
    let lock = match D::NAME {
        "sqlite" => "BEGIN IMMEDIATE",
        _ => "BEGIN; SELECT 1 FROM fenced_job_leases FOR UPDATE",
    };
    somebody.ok(lock).await;
    let late = within("it gives up", fence.shutdown(Duration::ZERO)).await;
    assert!(late.len() == 1 && !late[0].is_running, "{late:?}");
    assert!(matches!(run.await.unwrap(), Err(RunError::Stopped { .. })));
    // A process that goes on releases the lease later.
    somebody.ok("ROLLBACK").await;
    free_soon(&next, LEASE).await;
}

/// It yields, but leaves nothing of its task's budget to whatever else is polled with it.
async fn a_job_that_is_always_ready_is_dropped<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let run = start(&fence, OnLost::Drop, |_| {
        Box::pin(async {
            loop {
                tokio::task::consume_budget().await;
            }
        })
    })
    .await;
    assert!(!within("it ends", fence.shutdown(Duration::ZERO)).await[0].is_running);
    run.await.unwrap().unwrap_err();
}

async fn a_lease_that_is_acquired_after_its_begin_is_released<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let (fence, next) = (builder.build().await.unwrap(), db.fence_as("b").await);
    // Creates the lease's row, so that the next acquire is a takeover.
    fence.run(token_of(LEASE)).await.unwrap();
    proxy.set_at(D::ACQUIRE, Mode::Hold);
    let run = tokio::spawn(fence.run(token_of(LEASE).ttl(HOUR)));
    eventually("it is asked for", async || proxy.mode() == Mode::Hold).await;
    let ended = within("it ends", async {
        tokio::join!(fence.shutdown(HOUR), async { proxy.set(Mode::Pass) }).0
    });
    assert!(ended.await.is_empty());
    assert!(matches!(run.await.unwrap(), Err(RunError::ShuttingDown(_))));
    // It had the token in between.
    assert_eq!(next.run(token_of(LEASE)).await.unwrap(), 3);
}

/// At any moment of its runs: while it acquires, writes, commits or releases.
async fn a_process_that_is_told_to_stop<D: TestDb>(db: D) {
    let (next, mut rng) = (db.fence().await, seeded_rng());
    for _ in 0..rounds().div_ceil(4) {
        let mut service = process("run::shutdown::a_service", db.url());
        let mut service = service.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(service.stdout.take().unwrap()).lines();
        let ready = async {
            while !lines.next_line().await.unwrap().expect("it says so").contains("it serves") {}
        };
        within("it serves", ready).await;
        tokio::time::sleep(Duration::from_micros(rng.u64(0..20_000))).await;
        // The end of its input stands for SIGTERM, which Windows lacks.
        drop(service.stdin.take());
        assert!(within("it ends", service.wait()).await.unwrap().success());
        // At once, although its time to live is an hour.
        next.run(token_of(LEASE)).await.unwrap();
    }
}

/// The process that [`a_process_that_is_told_to_stop`] starts.
#[tokio::test]
#[ignore = "runs as a child process"]
async fn a_service() {
    let url = database_of_this_process();
    match url.split(':').next() {
        Some("postgres") => serve::<sqlx::Postgres>(&url).await,
        Some("sqlite") => serve::<sqlx::Sqlite>(&url).await,
        _ => serve::<sqlx::MySql>(&url).await,
    }
}

async fn serve<DB: Backend>(url: &str) {
    let fence =
        fence_tests::builder(Pool::<DB>::connect(url).await.unwrap()).build().await.unwrap();
    let working = fence.clone();
    tokio::spawn(async move {
        for round in 0.. {
            let step = job(LEASE, move |ctx| {
                Box::pin(async move {
                    match round % 2 {
                        0 => ctx.transaction(async |_| Ok::<_, Error>(())).await,
                        _ => ctx.complete(async |_| Ok::<_, Error>(())).await,
                    }
                })
            });
            match working.run(step.ttl(HOUR)).await {
                Ok(()) => {}
                Err(RunError::ShuttingDown(_)) => return,
                // A panic would end only this task.
                Err(error) => {
                    eprintln!("{error}");
                    std::process::exit(1);
                }
            }
        }
    });
    println!("it serves");
    tokio::io::stdin().read_to_end(&mut Vec::new()).await.unwrap();
    assert!(fence.shutdown(Duration::from_secs(10)).await.is_empty());
}
