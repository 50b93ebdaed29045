//! Continuous and slow jobs without a fenced pool, in `assert_fenced` and `explore`.

use std::{panic::AssertUnwindSafe, time::Duration};

use anyhow::Result;
use fence_runtime::testing::{Fault, Point, assert_fenced, explore};
use fence_tests::{
    app::on,
    conformance,
    jobs::{Body, Job},
    parked::HOUR,
};
use futures_util::FutureExt;
use tokio::time::{sleep, timeout};

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite: a_loop_that_polls_in_transactions_passes }

mod once {
    use super::*;

    conformance! { on sqlite:
        a_leak_in_a_round_is_found,
        a_leak_after_the_stop_is_found,
        a_blocking_leak_after_the_stop_is_found,
        a_leak_after_the_last_checkpoint_is_found,
        a_leak_after_a_long_pause_is_found,
        a_leak_in_the_round_after_a_long_pause_is_found,
        an_error_after_the_stop_is_reported,
        a_loop_that_only_leaks_is_found,
        a_loop_that_postpones_passes,
        a_sound_loop_passes_each_fault,
        a_loop_that_loses_work_fails,
        a_successor_gets_time_for_late_work,
        a_loop_that_forgets_a_failed_item_fails,
        a_loop_that_only_postpones_fails,
        a_loop_without_new_work_fails,
        a_fault_that_a_loop_misses_is_not_reported,
        an_unreadable_table_is_named,
    }
}

#[cfg(feature = "servers")]
mod takes_a_minute {
    use super::*;

    conformance! { on postgres: a_loop_that_ignores_the_stop_is_judged }
}

/// Longer than the time after which an idle loop is stopped.
pub(super) const LONG_PAUSE: Duration = Duration::from_millis(6500);
const TAKE: &str = "DELETE FROM entries";
pub(super) const AUDIT: &str = "INSERT INTO audit VALUES (1)";

pub(super) type Port<D> =
    for<'c> fn(&'c Ctx<D>, Pool<<D as TestDb>::Db>) -> Body<'c, (), anyhow::Error>;

pub(super) async fn idle<D: TestDb>(ctx: &Ctx<D>) {
    _ = timeout(Duration::from_millis(200), ctx.stopping()).await;
}

async fn create_tables<D: TestDb>(db: &D) {
    db.sql(format!("{ENTRIES}; CREATE TABLE audit (n integer)")).await;
}

async fn set_up<D: TestDb>(db: &D) -> Result<(), sqlx::error::BoxDynError> {
    db.sql(format!("{TAKE}; DELETE FROM audit; {INSERT}")).await;
    Ok(())
}

/// The message of `assert_fenced`, or "passed".
pub(super) async fn verdict<D: TestDb>(db: &D, port: Port<D>) -> String {
    create_tables(db).await;
    let fence = db.fence().await;
    let make = || {
        let service = db.pool().clone();
        job("relay", move |ctx| port(ctx, service))
    };
    let assertion = assert_fenced(&fence, async || set_up(db).await, make).into_future();
    match AssertUnwindSafe(assertion).catch_unwind().await {
        Ok(()) => "passed".into(),
        Err(panic) => *panic.downcast().unwrap(),
    }
}

#[track_caller]
pub(super) fn assert_leak(verdict: &str) {
    assert!(verdict.contains("an unfenced write") && verdict.contains(".audit\""), "{verdict}");
}

/// Returns whether there was an entry.
pub(super) async fn take<D: TestDb>(ctx: &Ctx<D>) -> Result<bool> {
    ctx.transaction(async |tx| Ok(on::<D>(tx.executor(), TAKE).await?.rows > 0)).await
}

pub(super) async fn take_and_audit<D: TestDb>(ctx: &Ctx<D>) -> Result<()> {
    ctx.transaction(async |tx| {
        if on::<D>(tx.executor(), TAKE).await?.rows > 0 {
            on::<D>(tx.executor(), AUDIT).await?;
        }
        Ok(())
    })
    .await
}

fn relay<D: TestDb>(ctx: &Ctx<D>, _: Pool<D::Db>) -> Body<'_, (), anyhow::Error> {
    Box::pin(async {
        while !ctx.is_stopping() {
            take_and_audit::<D>(ctx).await?;
            idle::<D>(ctx).await;
        }
        Ok(())
    })
}

async fn a_loop_that_polls_in_transactions_passes<D: TestDb>(db: D) {
    assert_eq!(verdict(&db, relay::<D>).await, "passed");
}

async fn a_leak_in_a_round_is_found<D: TestDb>(db: D) {
    let leaks: Port<D> = |ctx, service| {
        Box::pin(async move {
            while !ctx.is_stopping() {
                if take::<D>(ctx).await? {
                    run::<D>(&service, AUDIT).await?;
                }
                idle::<D>(ctx).await;
            }
            Ok(())
        })
    };
    assert_leak(&verdict(&db, leaks).await);
}

/// Each of its rounds commits, so only a stop gets it past its loop while commits fail.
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

/// The write is complete before the test gets control back from the job that has seen the stop.
async fn a_blocking_leak_after_the_stop_is_found<D: TestDb>(db: D) {
    let flushes: Port<D> = |ctx, service| {
        Box::pin(async move {
            relay::<D>(ctx, service.clone()).await?;
            let flush = std::thread::spawn(move || {
                tokio::runtime::Runtime::new().unwrap().block_on(async {
                    let mut conn = service.acquire().await.unwrap().detach();
                    D::run(&mut conn, AUDIT).await.unwrap();
                });
            });
            flush.join().unwrap();
            Ok(())
        })
    };
    assert_leak(&verdict(&db, flushes).await);
}

async fn a_leak_after_a_long_pause_is_found<D: TestDb>(db: D) {
    let slow: Port<D> = |ctx, service| {
        Box::pin(async move {
            if !ctx.is_stopping() {
                take::<D>(ctx).await?;
                sleep(LONG_PAUSE).await;
            }
            if !ctx.is_stopping() {
                run::<D>(&service, AUDIT).await?;
            }
            Ok(())
        })
    };
    assert_leak(&verdict(&db, slow).await);
}

async fn a_leak_after_the_last_checkpoint_is_found<D: TestDb>(db: D) {
    let flushes: Port<D> = |ctx, service| {
        Box::pin(async move {
            relay::<D>(ctx, service.clone()).await?;
            ctx.execute(sqlx::query(INSERT)).await?;
            Ok(run::<D>(&service, AUDIT).await.map(drop)?)
        })
    };
    assert_leak(&verdict(&db, flushes).await);
}

/// Both rounds write the same table, so a run that is stopped after the first looks complete.
async fn a_leak_in_the_round_after_a_long_pause_is_found<D: TestDb>(db: D) {
    let slow: Port<D> = |ctx, service| {
        Box::pin(async move {
            for round in 1.. {
                match round {
                    _ if ctx.is_stopping() => break,
                    1 => {
                        take_and_audit::<D>(ctx).await?;
                        sleep(LONG_PAUSE).await;
                    }
                    2 => _ = run::<D>(&service, AUDIT).await?,
                    _ => idle::<D>(ctx).await,
                }
            }
            Ok(())
        })
    };
    assert_leak(&verdict(&db, slow).await);
}

async fn an_error_after_the_stop_is_reported<D: TestDb>(db: D) {
    let fails: Port<D> = |ctx, service| {
        Box::pin(async move {
            relay::<D>(ctx, service).await?;
            anyhow::bail!("no flush")
        })
    };
    let verdict = verdict(&db, fails).await;
    assert!(verdict.contains("no flush. The test had stopped its loop"), "{verdict}");
}

async fn a_loop_that_only_leaks_is_found<D: TestDb>(db: D) {
    let leaks: Port<D> = |ctx, service| {
        Box::pin(async move {
            while !ctx.is_stopping() {
                run::<D>(&service, AUDIT).await?;
                sleep(Duration::from_millis(20)).await;
            }
            Ok(())
        })
    };
    assert_leak(&verdict(&db, leaks).await);
}

async fn a_loop_that_postpones_passes<D: TestDb>(db: D) {
    let postpones: Port<D> = |ctx, _| {
        Box::pin(async {
            take_and_audit::<D>(ctx).await?;
            Err(ctx.postpone(HOUR).into())
        })
    };
    assert_eq!(verdict(&db, postpones).await, "passed");
}

#[cfg(feature = "servers")]
async fn a_loop_that_ignores_the_stop_is_judged<D: TestDb>(db: D) {
    let sound: Port<D> = |ctx, _| {
        Box::pin(async {
            loop {
                take::<D>(ctx).await?;
                sleep(Duration::from_millis(200)).await;
            }
        })
    };
    let leaks: Port<D> = |ctx, service| {
        Box::pin(async move {
            loop {
                if take::<D>(ctx).await? {
                    run::<D>(&service, AUDIT).await?;
                }
                sleep(Duration::from_millis(200)).await;
            }
        })
    };
    let other = db.another().await;
    let (sound, leaks) = tokio::join!(verdict(&db, sound), verdict(&other, leaks));
    assert!(sound.contains("and ignores `ctx.stopping()`"), "{sound}");
    assert_leak(&leaks);
}

/// The job must audit the entry once.
pub(super) async fn explored<D: TestDb>(db: &D, port: Port<D>) -> Result<(), String> {
    create_tables(db).await;
    let fence = db.fence().await;
    let make = || {
        let service = db.pool().clone();
        job("relay", move |ctx| port(ctx, service))
    };
    let check = async || match db.int("SELECT count(*) FROM audit").await {
        1 => Ok(()),
        audits => Err(format!("{audits} audits").into()),
    };
    let report = explore(&fence, async || set_up(db).await, make, check).await;
    report.map(drop).map_err(|failure| failure.to_string())
}

async fn a_sound_loop_passes_each_fault<D: TestDb>(db: D) {
    assert_eq!(explored(&db, relay::<D>).await, Ok(()));
}

async fn a_loop_that_loses_work_fails<D: TestDb>(db: D) {
    let loses: Port<D> = |ctx, _| {
        Box::pin(async {
            while !ctx.is_stopping() {
                if take::<D>(ctx).await? {
                    ctx.execute(sqlx::query(AUDIT)).await?;
                }
                idle::<D>(ctx).await;
            }
            Ok(())
        })
    };
    let failure = explored(&db, loses).await.unwrap_err();
    assert!(failure.ends_with("commit of transaction 1: `check` failed: 0 audits"), "{failure}");
}

/// The first successors start their work late, as after the timeout of a claim.
async fn a_successor_gets_time_for_late_work<D: TestDb>(db: D) {
    let late: Port<D> = |ctx, service| {
        Box::pin(async move {
            if (4..12).contains(&ctx.fence_token().get()) {
                _ = timeout(Duration::from_secs(2), ctx.stopping()).await;
            }
            relay::<D>(ctx, service).await
        })
    };
    assert_eq!(explored(&db, late).await, Ok(()));
}

/// It keeps running, so no successor would take the item.
async fn a_loop_that_forgets_a_failed_item_fails<D: TestDb>(db: D) {
    let forgets: Port<D> = |ctx, _| {
        Box::pin(async {
            _ = take_and_audit::<D>(ctx).await;
            while !ctx.is_stopping() {
                _ = ctx.transaction(async |_| anyhow::Ok(())).await;
                idle::<D>(ctx).await;
            }
            Ok(())
        })
    };
    let failure = explored(&db, forgets).await.unwrap_err();
    assert!(failure.contains("lost COMMIT at the commit of transaction 1: `check`"), "{failure}");
}

async fn a_loop_that_only_postpones_fails<D: TestDb>(db: D) {
    let postpones: Port<D> = |ctx, _| Box::pin(async { Err(ctx.postpone(HOUR).into()) });
    let failure = explored(&db, postpones).await.unwrap_err();
    assert!(failure.contains("nothing was explored"), "{failure}");
}

/// Only its first run finds the entry, so each fault would hit an idle round.
async fn a_loop_without_new_work_fails<D: TestDb>(db: D) {
    create_tables(&db).await;
    set_up(&db).await.unwrap();
    let fence = db.fence().await;
    let make = || {
        let service = db.pool().clone();
        job("relay", move |ctx| relay::<D>(ctx, service))
    };
    let failure = explore(&fence, async || Ok(()), make, async || Ok(())).await.unwrap_err();
    assert!(failure.to_string().contains("changed no table in its second run"), "{failure}");
}

async fn a_fault_that_a_loop_misses_is_not_reported<D: TestDb>(db: D) {
    create_tables(&db).await;
    let fence = db.fence().await;
    let mut runs = 0;
    let make = || -> Job<'static, D::Db, (), anyhow::Error> {
        runs += 1;
        let has_fault = runs > 2;
        job("relay", move |ctx| {
            Box::pin(async move {
                take::<D>(ctx).await?;
                if !has_fault {
                    ctx.execute(sqlx::query(AUDIT)).await?;
                }
                ctx.stopping().await;
                Ok(())
            })
        })
    };
    let report = explore(&fence, async || set_up(&db).await, make, async || Ok(())).await.unwrap();
    assert!(report.scenarios.contains(&(Fault::Crash, Point::Commit(1))), "{report:?}");
    assert!(!report.scenarios.contains(&(Fault::Crash, Point::Commit(2))), "{report:?}");
}

async fn an_unreadable_table_is_named<D: TestDb>(db: D) {
    let fill = "CREATE TABLE big AS WITH RECURSIVE numbers (n) AS (
        SELECT 0 UNION ALL SELECT n + 1 FROM numbers WHERE n < 100000) SELECT n FROM numbers";
    db.sql(fill).await;
    let failure = explored(&db, relay::<D>).await.unwrap_err();
    assert!(failure.contains("add `.except(\"main.big\")`"), "{failure}");
}
