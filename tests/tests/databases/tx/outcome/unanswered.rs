//! The answer to an acquire is lost, so nobody knows whether the lease was acquired. It must not
//! stay held by a run that is gone.

use std::time::Duration;

use fence_runtime::{Error, ErrorKind, RunError, Work, admin::Selector};
use fence_tests::{
    app::{RUNS, eventually, insert},
    jobs::{job, token_of},
    log,
    owner::Owner,
    parked::{HOUR, OFTEN},
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, InnoDb, TestDb},
    stepper::Task,
};

use sqlx::pool::PoolOptions;

use crate::tx::outcome::{LEASE, unknown::behind_a_proxy};

mod on_innodb {
    fence_tests::conformance! { on mysql, mariadb:
        an_answer_over_which_the_driver_panics,
        a_renewal_over_which_the_driver_panics,
    }
    use super::{a_renewal_over_which_the_driver_panics, an_answer_over_which_the_driver_panics};
}

mod on_a_server {
    fence_tests::conformance! { on postgres, mysql, mariadb:
        given_up_it_is_released,
        dropped_between_two_tries_it_is_released,
        one_that_arrives_after_it_was_given_up_is_released,
        one_that_arrives_after_the_run_that_repeated_it_is_released,
        one_that_arrives_after_a_try_that_was_contended_is_released,
        it_is_looked_for_to_the_end_and_released_once,
        looking_for_it_needs_no_lock,
        a_shutdown_looks_for_it_once_more_and_disconnects,
        a_closed_pool_ends_the_search_too,
        work_that_is_cancelled_between_two_tries_does_not_run,
    }
    use super::{
        a_closed_pool_ends_the_search_too, a_shutdown_looks_for_it_once_more_and_disconnects,
        dropped_between_two_tries_it_is_released, given_up_it_is_released,
        it_is_looked_for_to_the_end_and_released_once, looking_for_it_needs_no_lock,
        one_that_arrives_after_a_try_that_was_contended_is_released,
        one_that_arrives_after_it_was_given_up_is_released,
        one_that_arrives_after_the_run_that_repeated_it_is_released,
        work_that_is_cancelled_between_two_tries_does_not_run,
    };
}

/// Acquires the lease, but the answer is lost, and from then on no connection of the pool gets
/// through to the server.
async fn acquires_unheard<D: TestDb>(db: &D) -> (Proxy, Task<Result<i64, RunError<Error>>>)
where
    ConnectOptionsOf<D::Db>: Route,
{
    // Creates the row of the lease: then the next acquire is a takeover, the same statement on
    // every server.
    let (proxy, fence) = behind_a_proxy(db).await;
    fence.run(token_of(LEASE)).await.unwrap();
    proxy.set_at(D::ACQUIRE, Mode::SwallowAnswers);
    let run =
        Task::start("a", db.view(), fence.run(token_of(LEASE).ttl(Duration::from_secs(3600))));
    eventually("it is acquired", async || held(db).await == 1).await;
    assert!(!run.is_finished());
    proxy.set(Mode::Cut);
    (proxy, run)
}

async fn held<D: TestDb>(db: &D) -> i64 {
    db.int(format!("SELECT count(*) FROM fenced_job_leases WHERE leased_until <> {}", D::EXPIRED))
        .await
}

async fn given_up_it_is_released<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (_proxy, run) = acquires_unheard(&db).await;
    let RunError::Fence(error) = run.done().await.unwrap_err() else { panic!("the job has run") };
    assert_eq!((error.kind(), error.lease().unwrap()), (ErrorKind::Database, LEASE));
    eventually("the keeper, which is heard, releases it", async || held(&db).await == 0).await;
}

async fn dropped_between_two_tries_it_is_released<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (_proxy, run) = acquires_unheard(&db).await;
    eventually("its connection is gone", async || db.view().pids("a").await.is_empty()).await;
    run.abort().await;
    eventually("the keeper, which is heard, releases it", async || held(&db).await == 0).await;
}

/// The acquire is still on its way when the run is dropped, and also when the keeper releases the
/// lease for the first time.
async fn one_that_arrives_after_it_was_given_up_is_released<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    is_released_when_it_arrives(&db, async || {
        let ((proxy, through), (keeper, keepers)) =
            (Proxy::before(&db, "a").await, Proxy::before(&db, "keeper").await);
        let pool = PoolOptions::<D::Db>::new().max_connections(2).connect_lazy_with(through);
        let fence =
            fence_tests::builder(pool).keeper_options(keepers).migrate().build().await.unwrap();
        fence.run(token_of(LEASE)).await.unwrap();
        proxy.sever_at(D::ACQUIRE, Mode::Cut);
        let run =
            Task::start("a", db.view(), fence.run(token_of(LEASE).ttl(Duration::from_secs(3600))));
        eventually("its client has lost it", async || proxy.is_severed()).await;
        run.abort().await;
        let asked = keeper.round_trips();
        eventually("the keeper has released", async || keeper.round_trips() > asked).await;
        (proxy, (fence, keeper))
    })
    .await;
}

async fn work_that_is_cancelled_between_two_tries_does_not_run<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, fence) = behind_a_proxy(&db).await;
    fence.run(token_of(LEASE)).await.unwrap();
    proxy.sever_at(D::ACQUIRE, Mode::Cut);
    let payout = token_of(LEASE).work(Work::once("pay").max_attempts(5));
    let run = Task::start("a", db.view(), fence.run(payout.ttl(HOUR).wait(HOUR)));
    eventually("its client has lost it", async || proxy.is_severed()).await;
    proxy.deliver();
    let started = "SELECT count(*) FROM fenced_job_work WHERE state = 'running'";
    eventually("it has arrived", async || db.int(started).await == 1).await;

    db.fence().await.admin().cancel(&Selector::all(), HOUR, "why").await.unwrap();
    proxy.set(Mode::Pass);
    let error = run.done().await.unwrap_err();
    assert!(matches!(&error, RunError::Fence(it) if it.kind() == ErrorKind::Cancelled), "{error}");
}

/// The first try is delayed, the second one acquires the lease, and the job ends. Then the first
/// try arrives, and acquires the lease for an owner that no longer exists.
async fn one_that_arrives_after_the_run_that_repeated_it_is_released<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    is_released_when_it_arrives(&db, async || {
        let (proxy, fence) = behind_a_proxy(&db).await;
        let before = fence.run(token_of(LEASE)).await.unwrap();
        proxy.sever_at(D::ACQUIRE, Mode::Pass);
        let token = fence.run(token_of(LEASE).ttl(Duration::from_secs(3600))).await.unwrap();
        assert!(proxy.is_severed() && token == before + 1);
        (proxy, fence)
    })
    .await;
}

/// The first try is delayed, and the second one is told that somebody else holds the lease. The
/// first one arrives when the lease is free again.
async fn one_that_arrives_after_a_try_that_was_contended_is_released<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    is_released_when_it_arrives(&db, async || {
        let (proxy, fence) = behind_a_proxy(&db).await;
        fence.run(token_of(LEASE)).await.unwrap();
        let b = Owner::start(&db, "b", LEASE).await.unwrap();
        proxy.sever_at(D::ACQUIRE, Mode::Pass);
        let refused = fence.run(token_of(LEASE).ttl(Duration::from_secs(3600))).await.unwrap_err();
        assert!(proxy.is_severed() && refused.is_contended(), "{refused}");
        b.end().await.unwrap();
        (proxy, fence)
    })
    .await;
}

/// The keeper looks for the lease until it would have expired. It must not lock a row that is
/// already released, because a contender would take that for a holder.
async fn it_is_looked_for_to_the_end_and_released_once<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    const TTL: Duration = Duration::from_secs(2);
    let (proxy, fence) = behind_a_proxy(&db).await;
    fence.run(token_of(LEASE)).await.unwrap();
    let again = format!("OLD.leased_until = {0} AND NEW.leased_until = {0}", D::EXPIRED);
    db.sql("CREATE TABLE again (times int)").await;
    db.sql(match D::NAME {
        "postgres" => format!(
            "CREATE FUNCTION again() RETURNS trigger LANGUAGE plpgsql AS
               'BEGIN INSERT INTO again VALUES (1); RETURN NULL; END';
             CREATE TRIGGER again AFTER UPDATE ON fenced_job_leases
               FOR EACH ROW WHEN ({again}) EXECUTE FUNCTION again()"
        ),
        _ => format!(
            "CREATE TRIGGER again AFTER UPDATE ON fenced_job_leases FOR EACH ROW
               INSERT INTO again SELECT 1 FROM DUAL WHERE {again}"
        ),
    })
    .await;
    proxy.set_at(D::ACQUIRE, Mode::SwallowAnswers);
    let run = Task::start("a", db.view(), fence.run(token_of(LEASE).ttl(TTL)));
    eventually("it is acquired", async || held(&db).await == 1).await;
    let begin = std::time::Instant::now();
    run.abort().await;
    fence.released().await;
    assert!(begin.elapsed() >= TTL, "given up after {:?}", begin.elapsed());
    assert_eq!((held(&db).await, db.int("SELECT count(*) FROM again").await), (0, 0));
}

/// The keeper has one connection for all leases, which must not wait for a row that is locked. A
/// lock of its own would hide the row from an acquire that arrives in that moment.
async fn looking_for_it_needs_no_lock<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let ((proxy, through), (keeper, keepers)) =
        (Proxy::before(&db, "a").await, Proxy::before(&db, "keeper").await);
    let pool = PoolOptions::<D::Db>::new().max_connections(2).connect_lazy_with(through);
    let fence = fence_tests::builder(pool).keeper_options(keepers).migrate().build().await.unwrap();
    // The keeper has its connection from here on.
    fence.run(token_of(LEASE)).await.unwrap();
    let connections = keeper.connections();
    let b = Owner::start(&db, "b", LEASE).await.unwrap();
    let mut c = db.session("c").await;
    c.ok("BEGIN; SELECT 1 FROM fenced_job_leases FOR UPDATE").await;
    proxy.sever_at(D::ACQUIRE, Mode::Pass);
    let refused = fence.run(token_of(LEASE).ttl(HOUR)).await.unwrap_err();
    assert!(proxy.is_severed() && refused.is_contended(), "{refused}");
    let asked = keeper.round_trips();
    eventually("it looks again and again", async || keeper.round_trips() > asked + 3).await;
    // The keeper gives up a connection that does not answer.
    assert_eq!(keeper.connections(), connections);
    c.ok("COMMIT").await;
    b.end().await.unwrap();
}

/// The keeper would look for the lease for 30 s, which is longer than a shutdown waits for it.
async fn a_shutdown_looks_for_it_once_more_and_disconnects<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    log::capture();
    let (proxy, fence) = behind_a_proxy(&db).await;
    fence.run(token_of(LEASE)).await.unwrap();
    proxy.sever_at(D::ACQUIRE, Mode::Pass);
    let token = fence.run(token_of(LEASE).ttl(HOUR)).await.unwrap();
    proxy.deliver();
    eventually("it arrives", async || db.fence_token(LEASE).await == token + 1).await;

    assert!(fence.shutdown(HOUR).await.is_empty());
    let lines = log::here();
    assert!(!lines.iter().any(|line| line.message.contains("timed out")), "{lines:?}");
    assert_eq!(held(&db).await, 0);
    let is_gone = async || db.view().pids("a keeper").await.is_empty();
    eventually("the keeper disconnects", is_gone).await;
}

async fn a_closed_pool_ends_the_search_too<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, through) = Proxy::before(&db, "a").await;
    let pool = PoolOptions::<D::Db>::new().max_connections(2).connect_lazy_with(through);
    let builder = fence_tests::builder(pool.clone()).keeper_options(db.options("a keeper"));
    let fence = builder.migrate().build().await.unwrap();
    fence.run(token_of(LEASE)).await.unwrap();
    proxy.sever_at(D::ACQUIRE, Mode::Pass);
    let begin = std::time::Instant::now();
    fence.run(token_of(LEASE).ttl(HOUR)).await.unwrap();
    assert!(proxy.is_severed());

    pool.close().await;
    let is_gone = async || db.view().pids("a keeper").await.is_empty();
    eventually("the keeper disconnects", is_gone).await;
    assert!(begin.elapsed() < Duration::from_secs(30), "it has searched to the end");
}

/// The late try acquires the lease, although the keeper looks for the lease all the time: looking
/// locks nothing.
async fn is_released_when_it_arrives<D: TestDb, K>(db: &D, late: impl AsyncFnOnce() -> (Proxy, K)) {
    let (proxy, _kept) = late().await;
    let before = db.fence_token(LEASE).await;
    proxy.deliver();
    eventually("it arrives", async || db.fence_token(LEASE).await == before + 1).await;
    eventually("and is released", async || held(db).await == 0).await;
}

/// A column that ends before its type: sqlx reads past its end and panics.
const TOO_SHORT: Mode = Mode::Garble(&[1, 0, 0, 1, 1, 7, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0]);

async fn an_answer_over_which_the_driver_panics(db: InnoDb) {
    db.use_routines(false).await;
    db.sql(RUNS).await;
    let (proxy, fence) = behind_a_proxy(&db).await;
    fence.run(token_of(LEASE)).await.unwrap();
    proxy.set_at(InnoDb::ACQUIRE, TOO_SHORT);
    let RunError::Fence(error) = fence.run(token_of(LEASE)).await.unwrap_err() else {
        panic!("the job has run")
    };
    assert!(error.to_string().contains("the driver panicked"), "{error}");
    proxy.set(Mode::Pass);
    eventually("the keeper releases what was acquired", async || held(&db).await == 0).await;

    let proxy = std::sync::Arc::new(proxy);
    let inside = proxy.clone();
    let run = fence.run(
        job(LEASE, move |ctx| {
            Box::pin(async move {
                inside.set_at("START TRANSACTION WITH CONSISTENT SNAPSHOT", TOO_SHORT);
                let read = ctx.read().await.map(drop).unwrap_err().to_string();
                inside.set(Mode::Pass);
                inside.set_at("LOCK IN SHARE MODE", TOO_SHORT);
                let begin = ctx.begin().await.map(drop).unwrap_err().to_string();
                for error in [read, begin] {
                    assert!(error.contains("the driver panicked"), "{error}");
                }
                inside.set(Mode::Pass);
                let mut tx = ctx.begin().await?;
                insert::<InnoDb>(&mut tx, 2).await.unwrap();
                inside.set_at(InnoDb::COMMIT, TOO_SHORT);
                tx.commit().await
            })
        })
        // The acquire without an answer may arrive late and hold the lease for a moment.
        .wait(Duration::from_secs(10)),
    );
    let error = run.await.unwrap_err();
    assert!(error.is_unknown() && error.to_string().contains("the driver panicked"), "{error}");
    // Whether the row was committed is not asserted: the server may notice that its client is gone
    // before COMMIT or after it.
}

/// The keeper loses its connection, but nobody loses a lease.
async fn a_renewal_over_which_the_driver_panics(db: InnoDb) {
    let (proxy, through) = Proxy::before(&db, "keeper").await;
    let fence = fence_tests::builder(db.pool().clone())
        .keeper_options(through)
        .migrate()
        .build()
        .await
        .unwrap();
    let proxy = std::sync::Arc::new(proxy);
    let inside = proxy.clone();
    let long = job(LEASE, move |ctx| {
        Box::pin(async move {
            let connections = inside.connections();
            inside.set_at("FIND_IN_SET", TOO_SHORT);
            // Wait for the keeper's next connection before anything passes again: when the request
            // is seen, the broken answer may not have been sent yet.
            eventually("it gives its connection up", async || inside.connections() > connections)
                .await;
            inside.set(Mode::Pass);
            let (before, was) = (std::time::Instant::now(), ctx.remaining());
            eventually("the lease is renewed", async || ctx.remaining() + before.elapsed() > was)
                .await;
            ctx.check().await
        })
    });
    fence.run(long.ttl(HOUR).renew(OFTEN)).await.unwrap();
}
