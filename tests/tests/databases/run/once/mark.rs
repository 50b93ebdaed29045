//! Where a job returns `Ok` without `complete`, the run marks its work as done.

use std::sync::Arc;

use fence_runtime::{Error, RunError, TxOptions, Work};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{free_soon, job},
    owner::{Act, FOR_GOOD, Owner},
    parked::HOUR,
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, TestDb},
    stepper::within,
};

use super::{LEASE, is_done, november};

conformance! { on postgres, mysql, mariadb:
    an_answer_that_is_lost_is_asked_for_again,
    one_that_does_not_arrive_leaves_it_unknown,
    it_needs_no_connection_of_the_jobs,
    nobody_takes_over_while_it_is_made,
}

/// Only the mark has this in its text.
const MARK: &str = "fence_record_if_held";

async fn an_answer_that_is_lost_is_asked_for_again<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let fence = builder.build().await.unwrap();
    proxy.set_at(MARK, Mode::SwallowAnswers);
    let mending = async {
        let marked = async || db.int("SELECT count(*) FROM fenced_job_done").await == 1;
        eventually("it is marked", marked).await;
        proxy.cut().await;
    };
    let run = fence.run(november::<D::Db>().ttl(HOUR));
    let (run, ()) = within("it has succeeded", async { tokio::join!(run, mending) }).await;
    assert_eq!(run.unwrap(), 1);
    is_done(fence.run(november()).await, 1);
}

async fn one_that_does_not_arrive_leaves_it_unknown<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let fence = builder.build().await.unwrap();
    proxy.set_at(MARK, Mode::Cut);
    let error = within("it ends", fence.run(november().ttl(HOUR))).await.unwrap_err();
    assert!(matches!(error, RunError::Unknown { job: None, .. }), "{error}");
    assert!(error.to_string().contains("marked as done"), "{error}");
    proxy.cut().await;
    // The lease is released all the same, and the work is done again.
    let token = free_soon(&db.fence_as("b").await, LEASE).await;
    assert_eq!(fence.run(november()).await.unwrap(), token + 1);
}

/// Otherwise a job that has none to wait for would fail in the end, because others have them all.
async fn it_needs_no_connection_of_the_jobs<D: TestDb>(db: D) {
    let fence = db.builder(db.pool_as("a", 2)).fenced_connections(1).build().await.unwrap();
    let mut other =
        Owner::start_on::<D>(&fence, "other", "admin:other", FOR_GOOD, db.view()).await.unwrap();
    other.ok(Act::Begin(TxOptions::new())).await;
    assert_eq!(fence.run(november()).await.unwrap(), 1);
    other.ok(Act::Commit).await;
    other.end().await.unwrap();
}

/// Otherwise both runs would do the work, and the mark of the first would come after the takeover.
async fn nobody_takes_over_while_it_is_made<D: TestDb>(db: D) {
    let (a, b, db) = (db.fence_as("a").await, db.fence_as("b").await, Arc::new(db));
    let inside = db.clone();
    // It waits behind the same row of a transaction that has not ended.
    let mut somebody = db.session("somebody").await;
    let (time, expired) = match D::NAME {
        "postgres" => ("now()", "'epoch'::timestamptz + interval '1 second'"),
        _ => ("1", "1"),
    };
    let row = format!("'{LEASE}', '2026-11', 9, {time}, NULL");
    somebody.ok(format!("BEGIN; INSERT INTO fenced_job_done VALUES ({row})")).await;
    let expires = job(LEASE, move |_| {
        Box::pin(async move {
            inside.sql(format!("UPDATE fenced_job_leases SET leased_until = {expired}")).await;
            Ok::<_, Error>(())
        })
    });
    let run = tokio::spawn(a.run(expires.work(Work::once("2026-11")).ttl(HOUR)));
    db.view().blocked_as("a").await;
    assert!(b.run(november()).await.unwrap_err().is_contended());
    somebody.ok("ROLLBACK").await;
    within("it has succeeded", run).await.unwrap().unwrap();
    is_done(b.run(november()).await, 1);
}
