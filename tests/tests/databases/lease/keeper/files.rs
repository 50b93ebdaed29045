//! A SQLite file that another connection writes to.

use std::time::Instant;

use fence_tests::{
    conformance,
    jobs::job,
    log,
    parked::{Parked, renewals, renewed_after, row},
    servers::TestDb,
    stepper::within,
    witness::real_time,
};
use tracing::Level;

use super::{NO_RENEWALS, RENEWALS_AGAIN, TTL};

conformance! { on sqlite, sqlite_rollback:
    the_deadline_stands_still_only_for_the_lease_of_the_open_transaction,
    a_busy_file_costs_the_lease_and_says_so,
    a_file_that_is_busy_for_less_costs_nothing,
}

async fn the_deadline_stands_still_only_for_the_lease_of_the_open_transaction<D: TestDb>(db: D) {
    real_time(&db, TTL).await;
    let fence = db.fence().await;
    let other = Parked::start(&fence, "the other", TTL).await;
    let writer = fence.run(
        job("the writer", |ctx| {
            Box::pin(async move {
                let tx = ctx.begin().await?;
                let open_since = Instant::now();
                let error = other.lost().await;
                assert!(error.contains("locked"), "{error}");
                tokio::time::sleep_until((open_since + 2 * TTL).into()).await;
                assert!(!ctx.is_lost());
                tx.commit().await?;
                ctx.check().await.map(drop)
            })
        })
        .ttl(TTL),
    );
    within("the writer ends", writer).await.unwrap();
}

/// Another connection holds the write lock of the file. The keeper tries a limited number of times,
/// then reports the loss, and renews again once the file is free.
async fn a_busy_file_costs_the_lease_and_says_so<D: TestDb>(db: D) {
    real_time(&db, TTL).await;
    log::capture();
    let lease = log::lease("busy file");
    let fence = db.fence().await;
    let parked = Parked::start(&fence, &lease, TTL).await;
    let mut writer = db.connect("writer").await;
    D::run(&mut writer, "BEGIN IMMEDIATE").await.unwrap();
    let locked = Instant::now();
    let error = parked.lost().await;
    assert!(
        error.contains("no renewal was confirmed in time") && error.contains("database is locked"),
        "{error}"
    );
    assert_eq!(
        (log::count_messages(&lease, Level::WARN, NO_RENEWALS), log::count_losses(&lease)),
        (1, 1)
    );
    let tries = log::count_messages(&lease, Level::DEBUG, "renewal or release failed");
    assert!((1..=20).contains(&tries), "{tries} tries");

    fence.released().await;
    D::run(&mut writer, "ROLLBACK").await.unwrap();
    let outage = locked.elapsed();
    // The keeper has nothing to try meanwhile, and must not report that time as an outage.
    tokio::time::sleep(TTL).await;
    let again = Parked::for_good(&fence, &lease).await;
    assert_eq!(again.token(), 2);
    renewals(&fence, &lease, 1).await;
    // The keeper logs a renewal after it is visible in the row, and before it sends the release.
    again.end().await;
    assert_eq!(
        (
            log::count_messages(&lease, Level::WARN, NO_RENEWALS),
            log::count_messages(&lease, Level::INFO, RENEWALS_AGAIN)
        ),
        (1, 1)
    );
    let lines = log::of_keeper(&lease);
    let failed_for = lines.iter().find_map(|line| line.field("failed_for")).unwrap();
    let failed_for: jiff::SignedDuration = failed_for.parse().unwrap();
    assert!(failed_for.unsigned_abs() <= outage, "{failed_for:?} of {outage:?}");
}

async fn a_file_that_is_busy_for_less_costs_nothing<D: TestDb>(db: D) {
    log::capture();
    let lease = log::lease("busy for less");
    let fence = db.fence().await;
    let parked = Parked::renewed_every(&fence, &lease, 4 * TTL, TTL / 4).await;
    let mut writer = db.connect("writer").await;
    for _ in 0..3 {
        let before = row(&fence, &lease).await;
        D::run(&mut writer, "BEGIN IMMEDIATE").await.unwrap();
        // Some renewals fail meanwhile.
        tokio::time::sleep(TTL / 2).await;
        D::run(&mut writer, "ROLLBACK").await.unwrap();
        renewed_after(&fence, &lease, &before).await;
    }
    assert_eq!((parked.token(), log::count_losses(&lease)), (1, 0));
    parked.end().await;
}
