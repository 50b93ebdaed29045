//! A plan that is outdated when its acquire arrives, and acquires without a response.

use fence_tests::{
    conformance,
    proxy::{Mode, Proxy, Route},
    servers::ConnectOptionsOf,
    stepper::{Gate, Task},
};

use super::*;

conformance! { on postgres, pgbouncer, mysql, mariadb:
    an_outdated_plan_starts_nothing,
    a_lost_response_costs_no_attempt,
    a_batch_does_not_pass_an_open_transaction,
    a_batch_does_not_wait_for_a_takeover,
    a_contender_does_not_wait_for_a_commit,
    a_withdrawn_request_starts_nothing,
    a_last_attempt_is_not_given_up_while_it_can_commit,
    a_plan_from_before_an_expiry_adds_no_attempt,
}

/// Part of every acquire that counts an attempt.
const ACQUIRE: &str = "fence_start";

async fn behind_proxy<D: TestDb>(db: &D, mode: Mode) -> (Proxy, Fence<D::Db>)
where
    ConnectOptionsOf<D::Db>: Route,
{
    db.sql(EFFECTS).await;
    let (proxy, builder) = Proxy::before_pool(db, 4).await;
    let fence = builder.default_ttl(HOUR).history(HOUR).build().await.unwrap();
    proxy.set_at(ACQUIRE, mode);
    (proxy, fence)
}

async fn sent(proxy: &Proxy) {
    eventually("the acquire is sent", async || !proxy.is_armed()).await;
}

async fn an_outdated_plan_starts_nothing<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let ((proxy, a), b) = (behind_proxy(&db, Mode::Hold).await, replica(&db, "b").await);
    let job = || failing::<D>(LEASE, yearly().backoff(HOUR, HOUR));
    tokio::join!(repeat_once::<D>(&a, job()), async {
        sent(&proxy).await;
        repeat_once::<D>(&b, job()).await;
        proxy.set(Mode::Pass);
    });
    assert_eq!(rows(&db, RUNS).await, ["failed 1"]);

    // An older release has completed the period, and left its work row as it was.
    db.sql("UPDATE fenced_job_work SET retry_at = 0").await;
    let key = db.text("SELECT work_key FROM fenced_job_work").await.unwrap();
    proxy.set_at(ACQUIRE, Mode::Hold);
    tokio::spawn(scheduler(&a).job(job).run());
    sent(&proxy).await;
    db.sql(format!(
        "INSERT INTO fenced_job_done (lease_name, work_key, fence_token, done_at) \
         SELECT lease_name, '{key}', fence_token, acquired_at FROM fenced_job_leases"
    ))
    .await;
    proxy.set(Mode::Pass);
    await_rows(&db, "SELECT count(*) FROM fenced_job_work", &["0"]).await;
    assert_eq!(rows(&db, RUNS).await, ["failed 1"]);
}

async fn a_lost_response_costs_no_attempt<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, fence) = behind_proxy(&db, Mode::Pass).await;
    let job = |lease| writing::<D>(lease, yearly().max_attempts(1));
    let lose_response = async || {
        await_rows(&db, RUNS, &["- 1"]).await;
        proxy.cut().await;
        proxy.set(Mode::Pass);
    };
    // On MySQL the first acquire of a name only finds that it has no row.
    fence.admin().create_with_floor(&"alone".parse().unwrap(), 1, HOUR, "why").await.unwrap();
    proxy.mute_at(ACQUIRE);
    tokio::join!(fence.run(job("alone").wait(HOUR)), lose_response()).0.unwrap();
    assert_eq!(rows(&db, RUNS).await, ["succeeded 1"]);

    db.sql("DELETE FROM fenced_job_history").await;
    proxy.mute_at(ACQUIRE);
    tokio::spawn(scheduler(&fence).job(move || job("in a batch")).run());
    lose_response().await;
    await_rows(&db, RUNS, &["dropped 1", "succeeded 1"]).await;
}

/// A cancelled job releases its lease while its last commit may still be on the way.
async fn a_batch_does_not_pass_an_open_transaction<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let ((proxy, a), b) = (behind_proxy(&db, Mode::Pass).await, replica(&db, "b").await);
    let gate = Gate::new("in a transaction");
    let inside = gate.clone();
    let old: TestJob<D> = job(LEASE, |ctx| {
        Box::pin(ctx.transaction(async move |_| {
            inside.stop().await;
            Ok(())
        }))
    });
    let old = tokio::spawn(b.run(old));
    gate.reached().await;
    db.sql(format!("UPDATE fenced_job_leases SET leased_until = {}", D::EXPIRED)).await;
    tokio::spawn(scheduler(&a).job(|| writing::<D>(LEASE, yearly())).run());
    sent(&proxy).await;
    proxy.set_at(ACQUIRE, Mode::Pass);
    eventually("it tries again", async || !proxy.is_armed() || db.fence_token(LEASE).await > 1)
        .await;
    assert_eq!(db.fence_token(LEASE).await, 1);
    gate.open();
    old.await.unwrap().unwrap();
    await_rows(&db, "SELECT count(*) FROM effects", &["1"]).await;
}

/// After waiting, it would take the lease from its new holder.
async fn a_batch_does_not_wait_for_a_takeover<D: TestDb>(db: D) {
    db.sql(EFFECTS).await;
    let a = replica(&db, "a").await;
    for lease in ["taken", "free"] {
        a.run(fence_tests::jobs::token_of(lease)).await.unwrap();
    }
    let mut takeover = db.session("takeover").await;
    takeover
        .ok("BEGIN; UPDATE fenced_job_leases SET fence_token = 2 WHERE lease_name = 'taken'")
        .await;
    let bill = |lease| move || writing::<D>(lease, yearly());
    let jobs = scheduler(&a).job(bill("taken")).job(bill("free"));
    let jobs = Task::start("a", db.view(), jobs.run());
    tokio::select! {
        _ = jobs.blocked() => panic!("the batch waits"),
        () = await_rows(&db, "SELECT lease FROM effects", &["free"]) => {}
    }
}

/// A commit that waits for a standby keeps the lease, schedule, work and history rows locked.
async fn a_contender_does_not_wait_for_a_commit<D: TestDb>(db: D) {
    let (a, b) = (replica(&db, "a").await, replica(&db, "b").await);
    let parked =
        || -> TestJob<D> { job(LEASE, |_| Box::pin(std::future::pending())).work(yearly()) };
    tokio::spawn(a.run(parked().generation(1)));
    await_rows(&db, RUNS, &["- 1"]).await;
    let mut commit = db.session("commit").await;
    commit.ok("BEGIN; UPDATE fenced_job_leases SET progress = 'committing'").await;
    for change in
        ["schedules SET updated_at = 1", "work SET backoff = 1", "history SET detail = ''"]
    {
        commit.ok(format!("UPDATE fenced_job_{change}")).await;
    }
    for contender in [parked(), parked().generation(1)] {
        let error = b.run(contender).await.unwrap_err();
        assert!(error.is_contended(), "{error}");
    }
}

async fn a_withdrawn_request_starts_nothing<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let ((proxy, a), b) = (behind_proxy(&db, Mode::Pass).await, replica(&db, "b").await);
    tokio::spawn(scheduler(&a).job(|| writing::<D>(LEASE, yearly())).run());
    await_rows(&db, RUNS, &["succeeded 1"]).await;
    let (key, token) = (db.text("SELECT work_key FROM effects").await, db.fence_token(LEASE).await);
    proxy.set_at(ACQUIRE, Mode::Hold);
    b.admin().rerun(&LEASE.parse().unwrap(), None, &key.unwrap(), "a mistake").await.unwrap();
    sent(&proxy).await;
    db.sql("DELETE FROM fenced_job_work").await;
    proxy.set(Mode::Pass);
    eventually("it has acquired", async || db.fence_token(LEASE).await > token).await;
    a.released().await;
    assert_eq!(rows(&db, RUNS).await, ["succeeded 1"]);
    assert_eq!(db.int("SELECT count(*) FROM effects").await, 1);
    let report = b.admin().lease(&LEASE.parse().unwrap()).await.unwrap().unwrap();
    assert_eq!((report.health, report.jobs.len()), (Health::Ok, 1));
}

async fn a_last_attempt_is_not_given_up_while_it_can_commit<D: TestDb>(db: D) {
    let (a, b) = (replica(&db, "a").await, replica(&db, "b").await);
    let (gate, work) = (Gate::new("before the commit"), || yearly().required(true).max_attempts(1));
    let inside = gate.clone();
    let late: TestJob<D> = job(LEASE, |ctx| {
        Box::pin(ctx.complete(async move |_| {
            inside.stop().await;
            Ok(())
        }))
    });
    let late = tokio::spawn(a.run(late.work(work())));
    gate.reached().await;
    db.sql("UPDATE fenced_job_leases SET leased_until = acquired_at").await;
    repeat_once::<D>(&b, failing::<D>(LEASE, work())).await;
    gate.open();
    late.await.unwrap().unwrap();
    assert_eq!(rows(&db, "SELECT outcome FROM fenced_job_history").await, ["succeeded"]);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_work").await, 0);
}

async fn a_plan_from_before_an_expiry_adds_no_attempt<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let ((proxy, a), b) = (behind_proxy(&db, Mode::Pass).await, replica(&db, "b").await);
    // The plan finds the work running, so its acquire only reads the attempts.
    proxy.set_at("SELECT attempts FROM", Mode::Hold);
    let work = || Work::once("payout").max_attempts(1);
    let parked: TestJob<D> = job(LEASE, |_| Box::pin(std::future::pending()));
    let _crashed = b.start(parked.work(work())).await.unwrap();
    tokio::join!(repeat_once::<D>(&a, failing::<D>(LEASE, work())), async {
        sent(&proxy).await;
        db.sql("UPDATE fenced_job_leases SET leased_until = acquired_at").await;
        proxy.set(Mode::Pass);
    });
    assert_eq!(rows(&db, RUNS).await, ["lost 1"]);
    assert_eq!(health(&a, LEASE).await, Health::GivenUp);
}
