//! The test kit judges a loop that watches `ctx.cancellation_token()` as one that watches
//! `ctx.stopping()`.

use std::time::Duration;

use fence_tests::{app::on, conformance, jobs::Body};
use tokio::time::timeout;

use super::{
    loops::{AUDIT, Port, assert_leak, explored, take, take_and_audit, verdict},
    *,
};

conformance! { on sqlite:
    a_sound_loop_passes,
    a_leak_in_a_round_is_found,
    a_leak_after_the_stop_is_found,
    explore_fails_only_the_loop_that_loses_work,
}

const IDLE: Duration = Duration::from_millis(200);

fn relay<D: TestDb>(ctx: &Ctx<D>, _: Pool<D::Db>) -> Body<'_, (), anyhow::Error> {
    Box::pin(async {
        let stop = ctx.cancellation_token();
        while !stop.is_cancelled() {
            take_and_audit::<D>(ctx).await?;
            _ = timeout(IDLE, stop.cancelled()).await;
        }
        Ok(())
    })
}

async fn a_sound_loop_passes<D: TestDb>(db: D) {
    assert_eq!(verdict(&db, relay::<D>).await, "passed");
}

async fn a_leak_in_a_round_is_found<D: TestDb>(db: D) {
    let leaks: Port<D> = |ctx, service| {
        Box::pin(async move {
            let stop = ctx.cancellation_token();
            while !stop.is_cancelled() {
                if take::<D>(ctx).await? {
                    run::<D>(&service, AUDIT).await?;
                }
                _ = timeout(IDLE, stop.cancelled()).await;
            }
            Ok(())
        })
    };
    assert_leak(&verdict(&db, leaks).await);
}

async fn a_leak_after_the_stop_is_found<D: TestDb>(db: D) {
    let flushes: Port<D> = |ctx, service| {
        Box::pin(async move {
            relay::<D>(ctx, service.clone()).await?;
            Ok(run::<D>(&service, AUDIT).await.map(drop)?)
        })
    };
    let verdict = verdict(&db, flushes).await;
    assert_leak(&verdict);
    assert!(verdict.contains("counted from the stop of its loop"), "{verdict}");
}

async fn explore_fails_only_the_loop_that_loses_work<D: TestDb>(db: D) {
    let forgets: Port<D> = |ctx, _| {
        Box::pin(async move {
            let stop = ctx.cancellation_token();
            while !stop.is_cancelled() {
                if take::<D>(ctx).await? {
                    ctx.transaction(async |tx| anyhow::Ok(on::<D>(tx.executor(), AUDIT).await?))
                        .await?;
                }
                _ = timeout(IDLE, stop.cancelled()).await;
            }
            Ok(())
        })
    };
    assert_eq!(explored(&db.another().await, relay::<D>).await, Ok(()));
    let failure = explored(&db, forgets).await.unwrap_err();
    assert!(failure.ends_with("`check` failed: 0 audits"), "{failure}");
}
