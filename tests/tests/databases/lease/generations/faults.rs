//! Takeovers that are blocked, interrupted or overtaken.

use std::{pin::pin, time::Duration};

use fence_runtime::RunError;
use fence_tests::{
    app::eventually,
    conformance,
    owner::Act,
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, TestDb},
    stepper::Task,
};
use tokio::time::{Instant, timeout};

use super::{assert_lost, assert_superseded, holder, lease, plan, recorded, writer};

conformance! { on postgres, mysql, mariadb:
    the_highest_waiting_generation_takes_over,
    the_generation_is_checked_under_its_lock,
    a_lost_response_is_retried,
    a_crashed_takeover_is_continued_and_times_out_with_an_error,
    a_shutdown_ends_the_takeover,
}

mod file {
    fence_tests::conformance! { on sqlite:
        a_locked_file_is_retried_and_the_generation_checked_again,
    }
    use super::a_locked_file_is_retried_and_the_generation_checked_again;
}

async fn the_highest_waiting_generation_takes_over<D: TestDb>(db: D) {
    let (fence, other) = (db.fence().await, db.fence_as("other").await);
    let mut old = writer(&db, &fence, 1).await;
    let second = tokio::spawn(other.run(plan(2)));
    recorded(&fence, 2).await;
    let third = tokio::spawn(other.run(plan(3)));
    assert_superseded(second.await.unwrap(), 3);
    assert!(!third.is_finished());
    old.ok(Act::Commit).await;
    assert_eq!(third.await.unwrap().unwrap(), 2);
    assert_lost(old).await;
}

/// A higher generation is being recorded between this run's recording and its acquire.
async fn the_generation_is_checked_under_its_lock<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, options) = Proxy::before(&db, "slow").await;
    let fence = db.builder(sqlx::Pool::connect_lazy_with(options)).build().await.unwrap();
    let mut newer = db.session("newer").await;
    // Without a lease row, then with one.
    for (generation, token) in [(1, 1), (3, 2)] {
        proxy.set_at(D::ACQUIRE, Mode::Hold);
        let run = Task::start("slow", db.view(), fence.run(plan(generation)));
        eventually("the acquire is sent", async || proxy.mode() == Mode::Hold).await;
        newer.ok("BEGIN; UPDATE fenced_job_generations SET generation = generation + 1").await;
        proxy.set(Mode::Pass);
        run.blocked().await;
        newer.ok("COMMIT").await;
        assert_superseded(run.done().await, generation + 1);
        assert_eq!(fence.run(plan(generation + 1)).await.unwrap(), token);
    }
}

async fn a_lost_response_is_retried<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, builder) = Proxy::before_pool(&db, 4).await;
    let (fence, other) = (builder.build().await.unwrap(), db.fence_as("other").await);
    for (generation, request, pending) in
        [(2, "fence_record_generation", true), (4, D::ACQUIRE, false)]
    {
        let old = holder(&db, &other, Some(generation - 1)).await;
        proxy.mute_at(request);
        let run = tokio::spawn(fence.run(plan(generation)));
        let landed = format!(
            "SELECT count(*) FROM fenced_job_generations
              WHERE generation = {generation} AND pending = {pending}"
        );
        eventually("the request commits", async || db.int(&landed).await == 1).await;
        proxy.cut().await;
        assert_eq!(run.await.unwrap().unwrap(), old.token() + 1);
        assert_lost(old).await;
    }
}

async fn a_crashed_takeover_is_continued_and_times_out_with_an_error<D: TestDb>(db: D) {
    let (fence, other) = (db.fence().await, db.fence_as("other").await);
    let mut old = writer(&db, &fence, 1).await;
    let crashed = tokio::spawn(db.fence_as("crashed").await.run(plan(2)));
    recorded(&fence, 2).await;
    crashed.abort();
    assert_superseded(other.run(plan(1)).await, 2);

    let started = Instant::now();
    let error = other.run(plan(2).ttl(Duration::from_secs(5))).await.unwrap_err();
    assert!(!error.is_skipped() && error.to_string().contains("Run the job again"), "{error}");
    assert!(started.elapsed() >= Duration::from_secs(7));
    old.ok(Act::Commit).await;
    assert_eq!(other.run(plan(2)).await.unwrap(), 2);
}

async fn a_shutdown_ends_the_takeover<D: TestDb>(db: D) {
    let (fence, other) = (db.fence().await, db.fence_as("other").await);
    let _old = writer(&db, &fence, 1).await;
    let run = tokio::spawn(other.run(plan(2)));
    recorded(&fence, 2).await;
    other.shutdown(Duration::from_secs(60)).await;
    assert!(matches!(run.await.unwrap(), Err(RunError::ShuttingDown(_))));
    assert!(matches!(other.run(plan(3)).await, Err(RunError::ShuttingDown(_))));
    assert_eq!(fence.generation(&lease()).await.unwrap(), Some(2));
}

/// Generation 1 waits to acquire, and generation 3 to record, for longer than `busy_timeout`.
async fn a_locked_file_is_retried_and_the_generation_checked_again<D: TestDb>(db: D) {
    let fence = db.fence().await;
    fence.run(plan(1)).await.unwrap();
    let mut newer = db.session("newer").await;
    let mut blocked = async |generation, millis| {
        newer.ok("BEGIN IMMEDIATE; UPDATE fenced_job_generations SET generation = 2").await;
        let wait = Duration::from_secs(if generation == 1 { 60 } else { 0 });
        let mut run = pin!(fence.run(plan(generation).wait(wait)));
        timeout(Duration::from_millis(millis), &mut run).await.unwrap_err();
        newer.ok("COMMIT").await;
        run.await
    };
    assert_superseded(blocked(1, 300).await, 2);
    assert_eq!(blocked(3, 6000).await.unwrap(), 2);
}
