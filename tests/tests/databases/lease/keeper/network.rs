//! Connections that end, and networks that lose or delay data.

use std::time::Duration;

use fence_runtime::{Error, OnLost, Work};
use fence_tests::{
    app::{RUNS, eventually, status},
    conformance,
    jobs::job,
    log,
    parked::{HOUR, OFTEN, Parked, renewals, renewed_after, row},
    proxy::{Mode, Proxy, Route},
    servers::{ConnectOptionsOf, TestDb},
    stepper::within,
    witness::real_time,
};
use sqlx::pool::PoolOptions;

use super::{PATIENT, TTL, keeper_behind_proxy};

conformance! { on postgres, mysql, mariadb:
    a_killed_connection_costs_nothing,
    it_connects_as_the_pool_does_by_then,
    far_from_its_server_a_short_lease_is_kept_and_costs_no_other,
    a_network_that_swallows_everything_is_noticed_by_the_deadline,
    replies_that_are_dropped_twice_in_a_row_cost_nothing,
    a_release_whose_reply_is_lost_still_reports_given_up_work,
    a_job_that_watches_is_signalled_once_and_goes_on,
    a_lease_in_a_hurry_does_not_wait_for_a_dead_connection,
}

async fn a_killed_connection_costs_nothing<D: TestDb>(db: D) {
    let fence = db.fence_as("killed").await;
    let parked = Parked::for_good(&fence, "killed").await;
    for _ in 0..10 {
        eventually("the keeper is connected", async || {
            !db.view().pids("killed keeper").await.is_empty()
        })
        .await;
        let before = row(&fence, "killed").await;
        for pid in db.view().pids("killed keeper").await {
            db.view().terminate(pid).await;
        }
        renewed_after(&fence, "killed", &before).await;
    }
    assert_eq!(parked.token(), 1);
    parked.end().await;
}

/// As after a password was rotated: the pool has new connect options, and connections with the old
/// ones fail. The keeper and the jobs must connect with the new ones.
async fn it_connects_as_the_pool_does_by_then<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let (proxy, before) = Proxy::before(&db, "before").await;
    let pool = PoolOptions::<D::Db>::new().max_connections(3).connect_lazy_with(before);
    let fence = fence_tests::builder(pool.clone()).migrate().build().await.unwrap();
    db.sql(RUNS).await;
    let writes = async || {
        let write = sqlx::query("UPDATE runs SET fence_token = fence_token + 1");
        let write = job("writes", |ctx| Box::pin(async move { ctx.execute(write).await }));
        within("a job writes", fence.run(write)).await.unwrap();
    };
    let parked = Parked::for_good(&fence, "rotated").await;
    writes().await;
    pool.set_connect_options(db.options("after"));
    proxy.set(Mode::Cut);
    renewals(&db.fence_as("other").await, "rotated", 3).await;
    writes().await;
    parked.end().await;
}

async fn a_network_that_swallows_everything_is_noticed_by_the_deadline<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    real_time(&db, TTL).await;
    let lease = &*log::lease("swallowed");
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    let parked = Parked::start(&fence, lease, TTL).await;
    renewals(&fence, lease, 1).await;
    proxy.set(Mode::Swallow);
    let error = parked.lost().await;
    assert!(error.contains("no renewal was confirmed in time"), "{error}");
    assert_eq!(log::count_losses(lease), 1);
    // The same fence works again, without a restart.
    proxy.set(Mode::Pass);
    let again = Parked::for_good(&fence, lease).await;
    assert_eq!(again.token(), 2);
    renewals(&fence, lease, 1).await;
    again.end().await;
    assert_eq!(log::count_losses(lease), 1);
}

async fn a_job_that_watches_is_signalled_once_and_goes_on<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    real_time(&db, TTL).await;
    let lease = &*log::lease("signalled");
    db.sql(RUNS).await;
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    let run = fence.run(
        job(lease, |ctx| {
            Box::pin(async move {
                proxy.set(Mode::Swallow);
                ctx.lost().await;
                assert!(ctx.is_lost() && ctx.remaining().is_zero());
                proxy.set(Mode::Pass);
                // Until the lease expires in the database, a renewal could succeed again; but a
                // lost lease stays lost.
                for _ in 0..20 {
                    tokio::time::sleep(TTL / 20).await;
                    assert!(ctx.is_lost());
                }
                let refused = ctx.begin().await.map(drop).unwrap_err();
                assert!(refused.is_lost(), "{refused}");
                Ok::<_, Error>(())
            })
        })
        .ttl(TTL)
        .on_lost(OnLost::Signal),
    );
    let error = within("the job ends", run).await.unwrap_err();
    assert!(error.is_lost(), "{error}");
    assert_eq!((log::count_losses(lease), status(&db).await.as_str()), (1, "new"));
}

/// The keeper's connection hangs in the renewal of a lease that lives long. A lease that lives for
/// a short time must not wait for that connection.
async fn a_lease_in_a_hurry_does_not_wait_for_a_dead_connection<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    real_time(&db, PATIENT).await;
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    let patient = Parked::renewed_every(&fence, "patient", Duration::from_secs(60), 2 * TTL).await;
    proxy.set_at("SKIP LOCKED", Mode::Swallow);
    eventually("a renewal is swallowed", async || proxy.mode() == Mode::Swallow).await;
    proxy.set(Mode::Pass);
    // This lease has less time than the renewal of `patient` may take.
    let hurried = Parked::start(&fence, "hurried", PATIENT).await;
    renewals(&fence, "hurried", 3).await;
    assert!(patient.is_running());
    hurried.end().await;
    patient.end().await;
}

/// One try to renew may take a third of the time to live, and this lease is renewed early: there is
/// time for two tries that fail.
async fn replies_that_are_dropped_twice_in_a_row_cost_nothing<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    real_time(&db, 2 * PATIENT).await;
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    let parked = Parked::renewed_every(&fence, "dropped replies", 2 * PATIENT, OFTEN).await;
    let connections = proxy.connections();
    for _ in 0..2 {
        // The renewal arrives and is done, but its answer is lost.
        proxy.mute_at("SKIP LOCKED");
        eventually("a renewal is asked for", async || !proxy.is_armed()).await;
    }
    eventually("the next one is heard", async || proxy.connections() == connections + 2).await;
    renewals(&fence, "dropped replies", 2).await;
    assert_eq!(parked.token(), 1);
    parked.end().await;
}

async fn a_release_whose_reply_is_lost_still_reports_given_up_work<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    let ((proxy, fence), lease) = (keeper_behind_proxy(&db).await, &log::lease("refused"));
    let refuses = job(lease, |ctx| Box::pin(async { Err::<(), _>(ctx.give_up("closed account")) }));
    log::capture();
    proxy.mute_at("max_attempts = 0");
    let run = fence.start(refuses.ttl(HOUR).work(Work::once("pay"))).await.unwrap();
    let given_up = "SELECT count(*) FROM fenced_job_work WHERE cause = 'given_up'";
    eventually("the release arrives", async || db.int(given_up).await == 1).await;
    proxy.cut().await;
    run.await.unwrap_err();
    within("it is repeated", fence.released()).await;
    let lines = log::about(lease);
    assert_eq!(lines.iter().filter(|it| it.message.starts_with("work given up")).count(), 1);
}

/// Each round trip takes 120 ms, and connecting takes several: longer than one try to renew a lease
/// of a second may take.
async fn far_from_its_server_a_short_lease_is_kept_and_costs_no_other<D: TestDb>(db: D)
where
    ConnectOptionsOf<D::Db>: Route,
{
    const SHORT: Duration = Duration::from_secs(1);
    real_time(&db, SHORT).await;
    let (proxy, fence) = keeper_behind_proxy(&db).await;
    proxy.set(Mode::Delay(Duration::from_millis(60)));
    let short = Parked::start(&fence, "short", SHORT).await;
    let long = Parked::renewed_every(&fence, "long", 2 * PATIENT, OFTEN).await;
    renewals(&fence, "short", 5).await;
    renewals(&fence, "long", 5).await;
    // The keeper has connected once, and the builder once before it.
    assert_eq!((short.token(), long.token(), proxy.connections()), (1, 1, 2));
    short.end().await;
    long.end().await;
}
