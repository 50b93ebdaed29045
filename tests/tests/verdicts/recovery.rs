//! When a scheduler logs the end of an outage in which its polls have kept working.

use std::{
    future::ready,
    sync::atomic::{AtomicU8, Ordering::Relaxed},
};

use fence_tests::{
    jobs::token_of,
    servers::{SqliteDb, sqlite},
};

use super::*;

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
