//! Renewals go on while the service's threads are blocked, its pool is exhausted or closed, or a
//! transaction takes long.

use std::time::{Duration, Instant};

use fence_runtime::{Error, TxOptions};
use fence_tests::{
    app::{RUNS, on, status},
    conformance,
    jobs::job,
    log,
    parked::{HOUR, OFTEN, Parked, renewals, row},
    servers::TestDb,
    stepper::{LIMIT, within},
    witness::real_time,
};
use tracing::Level;

use super::PATIENT;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_long_fenced_transaction_is_not_lost_by_itself,
    blocked_workers_do_not_stop_renewals,
    an_exhausted_pool_does_not_stop_renewals,
    a_closed_pool_does_not_stop_renewals,
    a_blocked_current_thread_runtime_does_not_stop_renewals,
}

/// The test for which SQLite's journal mode makes a difference.
mod journal {
    use super::a_long_fenced_transaction_is_not_lost_by_itself;
    fence_tests::conformance! { on sqlite_rollback:
        a_long_fenced_transaction_is_not_lost_by_itself,
    }
}

async fn blocked_workers_do_not_stop_renewals<D: TestDb>(db: D) {
    real_time(&db, PATIENT).await;
    hold_through_a_blockade(&db).await;
}

async fn a_blocked_current_thread_runtime_does_not_stop_renewals<D: TestDb>(db: D) {
    real_time(&db, PATIENT).await;
    let db = std::sync::Arc::new(db);
    let first = db.clone();
    let alone = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            // A database and a pool of this runtime's own.
            let db = first.another().await;
            hold_through_a_blockade(&db).await;
        });
    });
    within("the job ends", alone).await.unwrap();
}

/// Blocks every thread of the runtime until the keeper warns that the run was not polled for longer
/// than its TTL: without renewals the lease would have expired. Then the job writes.
async fn hold_through_a_blockade<D: TestDb>(db: &D) {
    log::capture();
    db.sql(RUNS).await;
    let fence = db.fence().await;
    let lease = log::lease("blocked");
    let complaints = {
        let lease = lease.clone();
        move || log::count_messages(&lease, Level::WARN, "the run has not been polled for long")
    };
    let told = complaints.clone();
    let block = move || {
        let begin = Instant::now();
        while told() == 0 && begin.elapsed() < LIMIT {
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    let run = fence.run(
        job(&*lease, |ctx| {
            Box::pin(async move {
                let workers = tokio::runtime::Handle::current().metrics().num_workers();
                let blocking = || {
                    let block = block.clone();
                    tokio::spawn(async move { block() })
                };
                let blocked: Vec<_> = (0..workers).map(|_| blocking()).collect();
                block();
                assert!(!ctx.is_lost() && ctx.remaining() > Duration::ZERO);
                ctx.check().await?;
                for worker in blocked {
                    worker.await.unwrap();
                }
                ctx.transaction(async |tx| {
                    on::<D>(tx.executor(), "UPDATE runs SET status = 'done'").await.unwrap();
                    Ok::<_, Error>(ctx.fence_token().get())
                })
                .await
            })
        })
        .ttl(PATIENT)
        .renew(OFTEN),
    );
    assert_eq!(within("the job ends", run).await.unwrap(), 1);
    assert_eq!((status(db).await.as_str(), db.fence_token(&lease).await), ("done", 1));
    assert_eq!(complaints(), 1, "{:?}", log::of_keeper(&lease));
}

async fn an_exhausted_pool_does_not_stop_renewals<D: TestDb>(db: D) {
    drop(db.fence().await);
    let one = fence_tests::builder(db.pool_as("one", 1))
        .keeper_options(db.options("one keeper"))
        .build()
        .await
        .unwrap();
    let (inside, watching) = (one.clone(), db.fence().await);
    let run = one.run(
        job("exhausted", move |ctx| {
            Box::pin(async move {
                let connection = inside.unfenced("the test takes the only one").acquire().await?;
                renewals(&watching, "exhausted", 10).await;
                drop(connection);
                ctx.check().await.map(drop)
            })
        })
        .ttl(HOUR)
        .renew(OFTEN),
    );
    within("the job ends", run).await.unwrap();
    assert_eq!(row(&one, "exhausted").await.fence_token, 1);
}

/// The job cannot write any more, but nobody can take its lease while it runs.
async fn a_closed_pool_does_not_stop_renewals<D: TestDb>(db: D) {
    let fence = db.fence_as("closing").await;
    let parked = Parked::for_good(&fence, "closing").await;
    fence.unfenced("the test closes it").close().await;
    let watching = db.fence().await;
    renewals(&watching, "closing", 10).await;
    parked.end().await;
    // The release needs no pool either.
    let free = watching.run(job("closing", |ctx| {
        Box::pin(async move { Ok::<_, Error>(ctx.fence_token().get()) })
    }));
    assert_eq!(within("it is free", free).await.unwrap(), 2);
}

/// On a server, the keeper renews the lease meanwhile. On SQLite nobody can take over or renew, and
/// the commit renews the lease.
async fn a_long_fenced_transaction_is_not_lost_by_itself<D: TestDb>(db: D) {
    real_time(&db, PATIENT).await;
    db.sql(RUNS).await;
    let fence = db.fence().await;
    let run = fence.run(
        job("long transaction", |ctx| {
            Box::pin(async move {
                let mut tx =
                    ctx.begin_with(TxOptions::new().idle_limit(Duration::from_secs(60))).await?;
                on::<D>(tx.executor(), "UPDATE runs SET status = 'done'").await.unwrap();
                tokio::time::sleep(PATIENT + PATIENT / 4).await;
                assert!(!ctx.is_lost());
                tx.commit().await?;
                assert!(ctx.remaining() > PATIENT / 4, "{:?}", ctx.remaining());
                ctx.check().await.map(drop)
            })
        })
        .ttl(PATIENT)
        .renew(OFTEN),
    );
    within("the job ends", run).await.unwrap();
    assert_eq!(status(&db).await, "done");
}
