//! When a scheduler and the renewal thread log the end of an outage.

use std::{
    future::ready,
    sync::atomic::{AtomicU8, Ordering::Relaxed},
};

use fence_tests::{
    jobs::token_of,
    parked::{OFTEN, Parked},
    servers::{SqliteDb, sqlite},
};

use super::*;

mod renewal {
    use super::*;

    conformance! { on sqlite: the_next_lease_ends_a_logged_outage_of_renewals }
}

const INTERVAL: Duration = Duration::from_millis(10);
const RECOVERY: &str = "the database works again";

fn count(part: &str) -> usize {
    log::here().iter().filter(|line| line.message.contains(part)).count()
}

/// As on a locked file, reads work and acquires fail. A lock would take seconds for each failure.
async fn assert_outage_lasts_until(end: impl AsyncFnOnce(&SqliteDb, &AtomicU8)) {
    let App { db, fence, lease } = App::new(sqlite().await).await;
    db.sql(
        "CREATE TRIGGER outage BEFORE UPDATE OF fence_token ON fenced_job_leases
         BEGIN SELECT RAISE(ABORT, 'no writes'); END",
    )
    .await;
    let tenants = AtomicU8::new(1);
    let list = || ready(Ok::<_, Error>(0..tenants.load(Relaxed)));
    let yearly = |_: u8| token_of(&lease).work(Work::every(HOUR * 24 * 365, Duration::ZERO));
    let scheduler = fence.scheduler().poll_interval(INTERVAL).reload_interval(10 * INTERVAL);
    tokio::join!(scheduler.each(list, yearly).run(), async {
        // The delays between these acquires are several polls long.
        eventually("the acquire keeps failing", async || count("not started") >= 6).await;
        assert!(count("scheduled jobs are delayed") > 0);
        assert_eq!(count(RECOVERY), 0);
        end(&db, &tenants).await;
        eventually("the end is logged", async || count(RECOVERY) == 1).await;
        fence.shutdown(HOUR).await;
    });
}

#[tokio::test]
async fn an_outage_lasts_until_an_acquire_succeeds() {
    assert_outage_lasts_until(async |db, _| drop(db.sql("DROP TRIGGER outage").await)).await;
}

#[tokio::test]
async fn an_outage_ends_if_the_delayed_job_leaves_its_list() {
    assert_outage_lasts_until(async |_, tenants| tenants.store(0, Relaxed)).await;
}

/// The next lease needs no renewal for 20 minutes, as a short job needs none at all.
async fn the_next_lease_ends_a_logged_outage_of_renewals(db: SqliteDb) {
    let ttl = Duration::from_secs(3);
    fence_tests::witness::real_time(&db, ttl).await;
    let App { db, fence, lease } = App::new(db).await;
    let has_logged = |part| log::of_keeper(&lease).iter().any(|line| line.message.contains(part));
    let _first = Parked::renewed_every(&fence, &lease, ttl, OFTEN).await;
    db.sql(
        "CREATE TRIGGER outage BEFORE UPDATE ON fenced_job_leases
         BEGIN SELECT RAISE(ABORT, 'no writes'); END",
    )
    .await;
    eventually("the lease is given up", async || has_logged("lease not released")).await;
    assert!(has_logged("leases cannot be renewed"));
    db.sql("DROP TRIGGER outage").await;

    let next = Parked::start(&fence, &log::lease("next"), HOUR).await;
    eventually("the end is logged", async || has_logged("leases can be renewed again")).await;
    next.end().await;
}
