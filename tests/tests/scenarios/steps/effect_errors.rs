//! A job cannot take an error of fence for its provider's, or take two paths unnoticed.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use anyhow::{anyhow, bail};
use fence_runtime::{
    admin::HistoryQuery,
    testing::{explore, make_due},
};
use fence_tests::{
    conformance,
    servers::{SqliteDb, sqlite},
};

use super::{log::Log, *};

conformance! { on postgres, mysql, mariadb, sqlite:
    no_refund_follows_an_unrecorded_transfer,
    an_unstorable_result_gives_the_work_up,
    unused_records_are_reported,
}

const HIDE_STEPS: &str = "ALTER TABLE fenced_job_steps RENAME TO hidden";
const RESTORE_STEPS: &str = "ALTER TABLE hidden RENAME TO fenced_job_steps";

async fn refund<D: TestDb>(ctx: &Ctx<D>) -> Result<i64, Error> {
    ctx.step("refund", async |tx| add::<D>(tx, "refund").await).await
}

async fn transfer<D: TestDb>(ctx: &Ctx<D>) -> anyhow::Result<()> {
    ctx.effect("transfer", async |_| Ok(())).await
}

/// The transfer succeeds, and its record fails.
async fn unrecorded_transfer<D: TestDb>(ctx: &Ctx<D>, db: &D) {
    let transfer = ctx.effect("transfer", async |_| anyhow::Ok(db.sql(HIDE_STEPS).await.rows));
    transfer.await.unwrap_err();
    db.sql(RESTORE_STEPS).await;
}

async fn no_refund_follows_an_unrecorded_transfer<D: TestDb>(db: D) {
    let db = Arc::new(db);
    let fence = fence_with_entries(&*db).await;
    for cannot_read in [false, true] {
        let db = db.clone();
        let careless = payout::<D, ()>(move |ctx| {
            Box::pin(async move {
                if cannot_read {
                    db.sql(HIDE_STEPS).await;
                    transfer::<D>(ctx).await.unwrap_err();
                    db.sql(RESTORE_STEPS).await;
                } else {
                    unrecorded_transfer(ctx, &*db).await;
                }
                let error = refund::<D>(ctx).await.unwrap_err();
                assert!(error.to_string().contains(r#"the effect "transfer""#), "{error}");
                ctx.effect::<(), Error>("reverse", async |_| panic!("it ran")).await.unwrap_err();
                ctx.complete(async |tx| add::<D>(tx, "refund").await).await.unwrap_err();
                if cannot_read { Err(ctx.give_up(anyhow!("refused"))) } else { Ok(()) }
            })
        });
        assert!(!fence.run(careless).await.unwrap_err().is_given_up());
    }
    assert_eq!(entries(&*db).await, [""; 0]);

    let in_job = db.clone();
    let repeats_the_effect = payout::<D, ()>(move |ctx| {
        Box::pin(async move {
            unrecorded_transfer(ctx, &*in_job).await;
            let notify = || ctx.effect("notify", async |_| anyhow::Ok(()));
            notify().await.unwrap_err();
            transfer::<D>(ctx).await?;
            notify().await?;
            Ok(debit::<D>(ctx).await.map(drop)?)
        })
    });
    fence.run(repeats_the_effect).await.unwrap();
    assert_eq!(entries(&*db).await, ["debit"]);
}

#[tokio::test]
async fn a_cancelled_record_stops_an_open_transaction() {
    let db = sqlite().await;
    let job = payout::<SqliteDb, ()>(|ctx| {
        Box::pin(async {
            debit::<SqliteDb>(ctx).await?;
            // The record has to wait for this transaction.
            let mut open = ctx.begin().await?;
            let sent = tokio::sync::Notify::new();
            let transfer = ctx.effect("transfer", async |_| {
                sent.notify_one();
                anyhow::Ok(())
            });
            tokio::select! {
                result = transfer => panic!("{result:?}"),
                () = sent.notified() => {}
            }
            add::<SqliteDb>(&mut open, "refund").await?;
            Ok(open.commit().await?)
        })
    });
    fence_with_entries(&db).await.run(job).await.unwrap_err();
    assert_eq!(entries(&db).await, ["debit"]);
}

#[tokio::test]
async fn an_effect_in_flight_is_recorded_during_a_shutdown() {
    let db = sqlite().await;
    let fence = db.fence().await;
    let stopped = fence.clone();
    let job = payout::<SqliteDb, ()>(|ctx| {
        Box::pin(ctx.effect("in flight", async move |_| {
            tokio::spawn(async move { stopped.shutdown(HOUR).await });
            ctx.stopping().await;
            transfer::<SqliteDb>(ctx).await.unwrap_err();
            Ok(())
        }))
    });
    fence.run(job).await.unwrap_err();
    assert_eq!(db.int(RECORDS).await, 1);
}

#[tokio::test]
async fn a_step_that_succeeds_with_another_result_gives_nothing_up() {
    let job = payout::<SqliteDb, ()>(|ctx| {
        Box::pin(async {
            ctx.step("rate", async |_| anyhow::Ok(f64::NAN)).await.unwrap_err();
            ctx.step("rate", async |_| anyhow::Ok(0.0)).await?;
            bail!("the bank is down")
        })
    });
    assert!(!sqlite().await.fence().await.run(job).await.unwrap_err().is_given_up());
}

async fn an_unstorable_result_gives_the_work_up<D: TestDb>(db: D) {
    let fence = db.fence().await;
    for case in ["returned", "ignored", "panic", "step"] {
        let calls = Arc::new(AtomicU32::new(0));
        let report = || {
            let calls = calls.clone();
            let large = move || {
                calls.fetch_add(1, SeqCst);
                anyhow::Ok("a".repeat(1_500_000))
            };
            let job = payout::<D, ()>(move |ctx| {
                Box::pin(async move {
                    let result = match case {
                        "step" => ctx.step("report", async |_| large()).await,
                        _ => ctx.effect("report", async |_| large()).await,
                    };
                    assert_ne!(case, "panic");
                    if case == "ignored" { Ok(()) } else { result.map(drop) }
                })
            });
            job.work(Work::once(case))
        };
        for given_up in [1, 0] {
            let runs = fence.scheduler().job(report).run_due().await.unwrap();
            assert_eq!((runs.given_up, calls.load(SeqCst)), (given_up, 1), "{case}");
            make_due(&fence, &LEASE.parse().unwrap()).await.unwrap();
        }
    }
}

async fn unused_records_are_reported<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    let fence = db.builder(db.pool().clone()).history(HOUR).build().await.unwrap();
    for case in ["completes", "returns", "no steps", "same path"] {
        let log = Log::start();
        let lease = case.to_owned();
        let refunds = job::<_, (), _>(&lease, |ctx| {
            Box::pin(async {
                refund::<D>(ctx).await?;
                bail!("a deploy")
            })
        });
        fence.run(refunds.work(Work::once("pay"))).await.unwrap_err();
        let pays = job(&lease, move |ctx| {
            Box::pin(async move {
                match case {
                    "no steps" => {}
                    "same path" => _ = refund::<D>(ctx).await?,
                    _ => transfer::<D>(ctx).await?,
                }
                if case == "completes" {
                    ctx.complete(async |_| Ok(())).await
                } else {
                    anyhow::Ok(())
                }
            })
        });
        fence.run(pays.work(Work::once("pay"))).await.unwrap();

        let names_it = |text: &String| text.contains(r#"did not ask for: "refund""#);
        let query = HistoryQuery::new().lease(&lease.parse().unwrap());
        let history = fence.admin().history(&query).await.unwrap().entries;
        let is_noted = history[0].detail.iter().any(names_it);
        let is_logged = names_it(&log.finish());
        assert_eq!([is_noted, is_logged], [case != "same path"; 2], "{case}");
    }
}

/// What a job does when its bank refuses.
#[derive(Clone, Copy, Debug)]
enum OnError {
    Refund,
    RefundInTransaction,
    RefundAndComplete,
    /// In a step that both paths have.
    Settle,
    RecordItAndRefund,
    Ignore,
    Return,
    GiveUp,
}

async fn pay(ctx: &Ctx<SqliteDb>, on_error: OnError, is_refused: bool) -> anyhow::Result<()> {
    let sent = ctx.effect("transfer", async |_| match on_error {
        OnError::RecordItAndRefund => Ok(!is_refused),
        _ if is_refused => bail!("refused"),
        _ => Ok(true),
    });
    let entry = match (sent.await, on_error) {
        (Ok(true), _) | (Err(_), OnError::Ignore) => "paid",
        (Ok(false), _) | (Err(_), OnError::Refund) => {
            refund::<SqliteDb>(ctx).await?;
            return Ok(());
        }
        (Err(_), OnError::RefundInTransaction) => {
            ctx.transaction(async |tx| add::<SqliteDb>(tx, "refund").await).await?;
            return Ok(());
        }
        (Err(_), OnError::RefundAndComplete) => {
            ctx.complete(async |tx| add::<SqliteDb>(tx, "refund").await).await?;
            return Ok(());
        }
        (Err(_), OnError::Return) => return Ok(()),
        (Err(_), OnError::Settle) => "refund",
        (Err(error), OnError::GiveUp) => return Err(ctx.give_up(error)),
        (Err(error), OnError::RecordItAndRefund) => return Err(error),
    };
    ctx.step("settle", async |tx| add::<SqliteDb>(tx, entry).await).await?;
    Ok(())
}

#[tokio::test]
async fn explore_finds_a_path_that_depends_on_an_unrecorded_error() {
    let found = Some(r#"the step "refund" follows an error of the effect "transfer""#);
    for (on_error, is_refused, expected) in [
        (OnError::Refund, false, found),
        (OnError::Refund, true, found),
        (OnError::Settle, false, Some("provider error before effect 1: `check`")),
        (OnError::RefundInTransaction, false, Some("provider error before effect 1: `check`")),
        (OnError::RefundAndComplete, false, Some("provider error after effect 1: `check`")),
        (OnError::Return, false, Some("provider error after effect 1: `check`")),
        (OnError::RecordItAndRefund, true, None),
        (OnError::Ignore, false, None),
        (OnError::GiveUp, false, None),
    ] {
        let db = sqlite().await;
        let fence = fence_with_entries(&db).await;
        let setup = async || {
            db.sql("DELETE FROM entries").await;
            Ok(())
        };
        let check = async || {
            assert_eq!(entries(&db).await, [if is_refused { "refund" } else { "paid" }]);
            Ok(())
        };
        let job = || payout::<SqliteDb, ()>(move |ctx| Box::pin(pay(ctx, on_error, is_refused)));
        match (explore(&fence, setup, job, check).await, expected) {
            (Ok(_), None) => {}
            (Err(failure), Some(text)) if failure.to_string().contains(text) => {}
            (result, _) => panic!("{on_error:?}, {is_refused}: {result:?}"),
        }
    }
}
