//! What runs write to the history.

use fence_runtime::admin::HistoryQuery;
use fence_tests::{
    conformance,
    jobs::token_of,
    log,
    proxy::{Proxy, Route},
    servers::ConnectOptionsOf,
};
use tokio::sync::oneshot;

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    every_run_has_its_outcome,
    a_stale_holder_records_no_success,
    a_skip_is_stored_with_the_acquire,
    a_revoked_run_records_no_outcome_of_its_own,
}

mod on_servers {
    fence_tests::conformance! { on postgres, mysql, mariadb: it_adds_no_round_trip }
    use super::it_adds_no_round_trip;
}

async fn every_run_has_its_outcome<D: TestDb>(db: D) {
    let (fence, key) = (replica(&db, "a").await, || Work::once("März's \\"));
    fence.run(failing::<D>(LEASE, key())).await.unwrap_err();
    let panics: TestJob<D> = job(LEASE, |_| Box::pin(async { panic!("as a job may") }));
    tokio::spawn(fence.run(panics.work(key()))).await.unwrap_err();
    fence.run(token_of(LEASE).work(key())).await.unwrap();
    assert!(fence.run(token_of(LEASE).work(key())).await.unwrap_err().is_done());
    fence.run(token_of(LEASE)).await.unwrap();
    let completes: TestJob<D> = job(LEASE, |ctx| Box::pin(ctx.complete(async |_| Ok(()))));
    fence.run(completes).await.unwrap();
    assert_eq!(
        rows(&db, RUNS).await,
        ["failed 1", "panicked 2", "succeeded 3", "succeeded 1", "succeeded 1"]
    );

    let entries = fence.admin().history(&HistoryQuery::new()).await.unwrap().entries;
    let first = entries.iter().find(|entry| entry.fence_token == Some(1)).unwrap();
    assert_eq!(first.detail.as_deref(), Some("the bank's API: größe"));
    assert_eq!((first.work_key.as_deref(), &*first.holder), (Some("März's \\"), "a"));
    assert!(entries.iter().all(|entry| entry.ended_at >= Some(entry.started_at)));

    // Released in batches. On MariaDB, a new lease's row can be locked by its neighbor's acquire,
    // which a run without `wait` gives only a second.
    let many = |n| failing::<D>(&format!("many:{n}"), Work::unnamed()).wait(HOUR);
    let runs = (0..20).map(|n| fence.run(many(n)));
    for ended in futures_util::future::join_all(runs).await {
        assert!(matches!(ended, Err(fence_runtime::RunError::Job(_))), "{ended:?}");
    }
    await_rows(&db, "SELECT count(*) FROM fenced_job_history WHERE outcome = 'failed'", &["21"])
        .await;
}

async fn a_stale_holder_records_no_success<D: TestDb>(db: D) {
    log::capture();
    let (a, b) = (replica(&db, "a").await, replica(&db, "b").await);
    for (work, outcome) in
        [(Work::unnamed(), "lost 1"), (Work::unnamed(), "revoked 1"), (yearly(), "lost 1")]
    {
        let lease = log::lease("stale");
        let (end, ended) = oneshot::channel::<()>();
        let stale: TestJob<D> = job(&lease, |_| Box::pin(async { Ok(ended.await?) }));
        let stale = a.start(stale.work(work.clone())).await.unwrap();
        match outcome {
            "lost 1" => {
                drop(db.sql("UPDATE fenced_job_leases SET leased_until = acquired_at").await)
            }
            _ => drop(b.admin().revoke(&lease.parse().unwrap(), HOUR, "why").await.unwrap()),
        }
        b.run(failing::<D>(&lease, work)).await.unwrap_err();
        end.send(()).unwrap();
        _ = stale.await;
        tokio::join!(a.released(), b.released());
        assert_eq!(rows(&db, RUNS).await, [outcome, "failed 2"]);
        let warned = log::about(&lease).iter().any(|it| it.message.starts_with("taking over"));
        assert_eq!(warned, outcome == "lost 1");
        db.sql("DELETE FROM fenced_job_history").await;
    }
}

async fn a_skip_is_stored_with_the_acquire<D: TestDb>(db: D) {
    let fence = replica(&db, "a").await;
    fence.run(token_of(LEASE).work(Work::once("2020-01-01T00:00:00Z/P1D"))).await.unwrap();
    fence.run(token_of(LEASE).work(Work::every(HOUR * 24, Duration::ZERO))).await.unwrap();
    let skips = "SELECT count(*), count(due_at), min(work_key) FROM fenced_job_history \
                 WHERE outcome = 'skipped'";
    assert_eq!(rows(&db, skips).await, ["101 100 2020-01-02T00:00:00Z/P1D"]);
}

async fn it_adds_no_round_trip<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, through) = Proxy::before(&db, "a").await;
    let pool = sqlx::pool::PoolOptions::new().connect_lazy_with(through);
    let fence = db.builder(pool).default_ttl(HOUR).history(HOUR).build().await.unwrap();
    // Connecting, pruning and the ping after a stall add to some runs.
    eventually("a run takes an acquire and a release", async || {
        let before = proxy.round_trips();
        fence.run(token_of(LEASE)).await.unwrap();
        proxy.round_trips() - before == 2
    })
    .await;
    assert_eq!(rows(&db, RUNS).await.len() as i64, db.fence_token(LEASE).await);
}

async fn a_revoked_run_records_no_outcome_of_its_own<D: TestDb>(db: D) {
    let (fence, (end, ended)) = (replica(&db, "a").await, oneshot::channel::<()>());
    let run: TestJob<D> = job(LEASE, |_| Box::pin(async { Ok(ended.await?) }));
    let run = fence.start(run).await.unwrap();
    // The first step of a revocation leaves the owner token.
    let revoke =
        format!("UPDATE fenced_job_leases SET leased_until = {}, outcome = 'revoked'", D::EXPIRED);
    db.sql(revoke).await;
    end.send(()).unwrap();
    _ = run.await;
    fence.released().await;
    assert_eq!(rows(&db, RUNS).await, ["- 1"]);
}
