//! `testing::explore`: the faults that it injects, and the mistakes that it reports.

use std::{
    cell::{Cell, RefCell},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use fence_runtime::{
    ErrorKind, Work,
    testing::{Fault::*, Point::*},
};
use fence_tests::conformance;

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    each_fault_lands_on_its_side_of_the_commit,
    exploring_nothing_is_a_failure,
    a_fault_that_is_not_injected_is_a_failure,
    a_successor_must_finish_the_same_job,
    a_run_that_reports_success_gets_no_successor,
    the_successor_stays_in_the_period_of_the_first_run,
    other_completion_records_stay,
    concurrent_transactions_are_explored,
    a_dropped_read_pauses_the_job_at_its_next_await,
    a_resumed_job_learns_of_the_loss_without_a_transaction,
    a_transaction_reports_a_held_lease,
    the_lease_of_a_killed_test_is_freed,
}

fn correct<D: TestDb>() -> TestJob<D> {
    job(LEASE, |ctx| Box::pin(insert_if_empty::<D>(ctx)))
}

fn idle<D: TestDb>() -> TestJob<D> {
    job(LEASE, |_| Box::pin(async { Ok(()) }))
}

/// Returns `first()` this many times, and `later()` from then on.
fn changing<J>(times: u32, first: fn() -> J, later: fn() -> J) -> impl Fn() -> J {
    let calls = Cell::new(0);
    move || if calls.replace(calls.get() + 1) < times { first() } else { later() }
}

async fn each_fault_lands_on_its_side_of_the_commit<D: TestDb>(db: D) {
    let (app, counts) = (App::<D>::new(db.fence().await).await, RefCell::new(Vec::new()));
    let count = async || {
        let entries = app.entries().await;
        counts.borrow_mut().push(entries);
        Ok(())
    };
    let report = testing::explore(&app.fence, async || Ok(()), completes::<D>, count).await;
    let counts = counts.take();
    // The successor always adds one.
    let by_first_run = counts.windows(2).map(|pair| pair[1] - pair[0] - 1);
    let found: Vec<_> = report.unwrap().scenarios.into_iter().zip(by_first_run).collect();
    let expected = [
        ((Crash, Start), 0),
        ((Takeover, Start), 0),
        ((Crash, BeforeTransaction(1)), 0),
        ((Takeover, BeforeTransaction(1)), 0),
        ((Crash, Commit(1)), 0),
        ((LostCommit, Commit(1)), 0),
        ((LostResponse, Commit(1)), 1),
        ((Crash, AfterTransaction(1)), 1),
        ((Takeover, AfterTransaction(1)), 1),
        ((Crash, End), 1),
        ((Takeover, End), 1),
    ];
    assert_eq!(found, expected);
}

async fn exploring_nothing_is_a_failure<D: TestDb>(db: D) {
    let app = App::<D>::new(db.fence().await).await;
    app.fails(&idle::<D>, "nothing was explored, because the job committed no").await;
    let once = || completes::<D>().work(Work::once("entry"));
    app.fence.run(once()).await.unwrap();
    app.fails(&once, "nothing was explored, because the job was skipped").await;
    let invalid = || correct::<D>().ttl(Duration::ZERO);
    app.fails(&invalid, &format!("the run failed: lease {LEASE:?}: `ttl`")).await;
}

async fn a_fault_that_is_not_injected_is_a_failure<D: TestDb>(db: D) {
    let app = App::<D>::new(db.fence().await).await;
    // One run without a fault, then two for each scenario.
    for (runs, scenario) in [
        (5, "crash before transaction 1"),
        (7, "takeover before transaction 1"),
        (11, "lost COMMIT at the commit of transaction 1"),
    ] {
        let job = changing(runs, completes::<D>, idle::<D>);
        app.fails(&job, &format!("{scenario}: the fault was not injected")).await;
    }
    let result = testing::takeover(&app.fence, correct::<D>(), Commit(2), async {}).await;
    assert_eq!(
        result.unwrap_err().to_string(),
        "job `closure`, takeover at the commit of transaction 2: the fault was not injected, \
         because the run returned Ok after transaction 1"
    );
}

async fn a_successor_must_finish_the_same_job<D: TestDb>(db: D) {
    let app = App::<D>::new(db.fence().await).await;
    let fails = || job(LEASE, |_| Box::pin(async { Err(sqlx::Error::RowNotFound.into()) }));
    app.fails(&changing(2, correct::<D>, fails), "the successor could not finish").await;
    let panics = || job(LEASE, |_| panic!("planted"));
    app.fails(&changing(2, correct::<D>, panics), "the job panicked: planted").await;
    let other = || job("other", |ctx| Box::pin(insert::<D>(ctx)));
    app.fails(&changing(2, correct::<D>, other), "the successor has the lease \"other\"").await;
}

async fn a_run_that_reports_success_gets_no_successor<D: TestDb>(db: D) {
    let app = App::<D>::new(db.fence().await).await;
    let ignores_errors = || {
        job(LEASE, |ctx| {
            Box::pin(async {
                let _ = insert_if_empty::<D>(ctx).await;
                ctx.begin().await?.commit().await
            })
        })
    };
    let failure = "lost COMMIT at the commit of transaction 1: `check` failed: 0 entries";
    app.fails(&ignores_errors, failure).await;
}

async fn the_successor_stays_in_the_period_of_the_first_run<D: TestDb>(db: D) {
    let (app, offset) = (App::<D>::new(db.fence().await).await, Cell::new(0));
    // A new offset gives each run another key, as the end of a period would.
    let periodic = || {
        let offset = Duration::from_secs(offset.replace(offset.get() + 1));
        completes::<D>().work(Work::every(Duration::from_secs(3600), offset))
    };
    app.explore(&periodic).await.unwrap();
}

async fn other_completion_records_stay<D: TestDb>(db: D) {
    let app = App::<D>::new(db.fence().await).await;
    for (lease, key) in [(LEASE, "earlier"), ("other", "earlier"), ("other", "entry")] {
        let earlier = job(lease, |ctx| Box::pin(insert::<D>(ctx)));
        app.fence.run(earlier.work(Work::once(key))).await.unwrap();
    }
    app.explore(&|| completes::<D>().work(Work::once("entry"))).await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 3);
}

async fn concurrent_transactions_are_explored<D: TestDb>(db: D) {
    let app = App::<D>::new(db.fence().await).await;
    let fans_out = || {
        job(LEASE, |ctx: &Ctx<D>| {
            Box::pin(async {
                let other = async { ctx.begin().await?.commit().await };
                tokio::try_join!(biased; other, insert_if_empty::<D>(ctx)).map(drop)
            })
        })
    };
    let report = app.explore(&fans_out).await.unwrap();
    assert!(report.scenarios.contains(&(Crash, Commit(2))));
    assert!(!report.scenarios.contains(&(Takeover, BeforeRead(1))));
}

async fn a_dropped_read_pauses_the_job_at_its_next_await<D: TestDb>(db: D) {
    let (app, continued) =
        (App::<D>::new(db.fence().await).await, Arc::new(AtomicBool::new(false)));
    let flag = tokio::sync::Mutex::new(continued.clone());
    let reads: TestJob<D> = job(LEASE, |ctx| {
        Box::pin(async move {
            is_empty::<D>(ctx).await?;
            flag.lock().await.store(true, SeqCst);
            Ok(())
        })
    });
    let meanwhile = async { continued.load(SeqCst) };
    let (_, early) = testing::takeover(&app.fence, reads, AfterRead(1), meanwhile).await.unwrap();
    assert!(!early && continued.load(SeqCst));
}

async fn a_resumed_job_learns_of_the_loss_without_a_transaction<D: TestDb>(db: D) {
    let endless: TestJob<D> = job(LEASE, |ctx| {
        assert!(ctx.remaining() > Duration::from_secs(60), "the kit replaces the TTL");
        Box::pin(std::future::pending())
    });
    let endless = endless.ttl(Duration::from_millis(100));
    let (old, ()) = testing::takeover(&db.fence().await, endless, Start, async {}).await.unwrap();
    assert!(old.unwrap_err().is_lost());
}

async fn a_transaction_reports_a_held_lease<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let holder: TestJob<D> = job(LEASE, |_| Box::pin(std::future::pending()));
    let _running = fence.start(holder).await.unwrap();
    let result = testing::transaction(&fence, testing::lease(LEASE), async |_| Ok::<_, Error>(()));
    let error = result.await.unwrap_err();
    assert!(error.kind() == ErrorKind::Config && error.to_string().contains("is held"), "{error}");
}

async fn the_lease_of_a_killed_test_is_freed<D: TestDb>(db: D) {
    let app = App::<D>::new(db.fence().await).await;
    let killed = || -> TestJob<D> { job(LEASE, |_| Box::pin(std::future::pending())) };
    let _held = app.fence.start(killed()).await.unwrap();
    app.explore(&correct::<D>).await.unwrap();
    let _held = app.fence.start(killed()).await.unwrap();
    let inserts = || job(LEASE, |ctx| Box::pin(insert::<D>(ctx)));
    testing::assert_fenced(&app.fence, async || Ok(()), inserts).await;
}
