//! The test kit finds what steps prevent.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
};

use fence_runtime::testing::{self, Failure, Fault, Point, Report};
use fence_tests::{conformance, servers::SqliteDb};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    steps_survive_every_fault_in_two_periods,
    it_finds_repeated_debits_and_keys,
}

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    None,
    DebitWithoutStep,
    ConstantKey,
    HandMadeKey,
    KeyOfTheRun,
}

/// The bank pays once for each key.
type Bank = Arc<Mutex<BTreeSet<String>>>;

fn bill<D: TestDb>(bank: Bank, bug: Bug) -> Job<'static, D::Db, (), anyhow::Error> {
    let job = payout::<D, _>(move |ctx| {
        Box::pin(async move {
            match bug {
                Bug::DebitWithoutStep => {
                    ctx.transaction(async |tx| add::<D>(tx, "debit").await).await?
                }
                _ => debit::<D>(ctx).await?,
            };
            let charge = ctx.effect("charge", async |key| {
                anyhow::Ok(bank.lock().unwrap().insert(match bug {
                    Bug::ConstantKey => ctx.idempotency_key("charge"),
                    Bug::HandMadeKey => "charge".to_owned(),
                    Bug::KeyOfTheRun => ctx.fence_token().to_string(),
                    _ => key.to_owned(),
                }))
            });
            charge.await?;
            let lines = ctx.batches("lines", false, async |tx, is_last| {
                add::<D>(tx, "line").await.map(|_| (!is_last).then_some(true))
            });
            lines.await?;
            Ok(())
        })
    });
    job.work(Work::cron("@monthly", "UTC"))
}

async fn explore<D: TestDb>(db: &D, bug: Bug, periods: usize) -> Result<Report, Failure> {
    let (fence, bank) = (db.fence().await, Bank::default());
    let setup = async || {
        bank.lock().unwrap().clear();
        db.sql("DROP TABLE IF EXISTS entries").await;
        db.sql(ENTRIES).await;
        Ok(())
    };
    let check = async || {
        let (entries, charges) = (entries(db).await.concat(), bank.lock().unwrap().len());
        let expected = "debit".repeat(periods) + &"line".repeat(2 * periods);
        let is_right = (&entries, charges) == (&expected, periods);
        if is_right { Ok(()) } else { Err(format!("{entries}, {charges} charges").into()) }
    };
    let job = || bill::<D>(bank.clone(), bug);
    match periods {
        1 => testing::explore(&fence, setup, job, check).await,
        _ => testing::explore_periods(&fence, setup, job, check).await,
    }
}

async fn steps_survive_every_fault_in_two_periods<D: TestDb>(db: D) {
    let scenarios = explore(&db, Bug::None, 2).await.unwrap().scenarios;
    for point in [Point::BeforeEffect(1), Point::AfterEffect(1), Point::AfterTransaction(4)] {
        assert!([Fault::Crash, Fault::Takeover].iter().all(|it| scenarios.contains(&(*it, point))));
    }
    assert!(scenarios.contains(&(Fault::LostResponse, Point::Commit(4))));
}

async fn it_finds_repeated_debits_and_keys<D: TestDb>(db: D) {
    for (bug, periods, expected) in [
        (Bug::DebitWithoutStep, 1, "transaction 1: `check` failed: debitdebitlineline"),
        (Bug::ConstantKey, 1, "same key from `idempotency_key(\"charge\")`"),
        (Bug::HandMadeKey, 2, "lineline, 1 charges"),
        (Bug::KeyOfTheRun, 1, "takeover before effect 1: `check` failed: debitlineline, 2 charges"),
    ] {
        let failure = explore(&db.another().await, bug, periods).await.unwrap_err().to_string();
        assert!(failure.contains(expected), "{failure}");
    }
}

/// The job postpones its first run, and then succeeds or gives up. A careless one gives up only in
/// the scenarios with a fault, which have the later tokens.
#[tokio::test]
async fn it_follows_postponements_and_expects_only_the_usual_give_up() {
    for (refuses, is_careless) in [(false, false), (true, false), (false, true)] {
        let db = &fence_tests::servers::sqlite().await;
        let (fence, calls) = (fence_with_entries(db).await, &AtomicU32::new(0));
        let setup = async || {
            calls.store(0, SeqCst);
            db.sql("DELETE FROM entries").await;
            Ok(())
        };
        let job = || {
            let is_first_run = calls.fetch_add(1, SeqCst) == 0;
            payout::<SqliteDb, _>(move |ctx| {
                Box::pin(async move {
                    debit::<SqliteDb>(ctx).await?;
                    match is_first_run {
                        true => Err(ctx.postpone(HOUR).into()),
                        _ if refuses || (is_careless && ctx.fence_token().get() > 2) => {
                            Err(ctx.give_up(anyhow::anyhow!("refused")))
                        }
                        _ => Ok(()),
                    }
                })
            })
        };
        let check = async || {
            assert_eq!(entries(db).await, ["debit"]);
            Ok(())
        };
        match testing::explore(&fence, setup, job, check).await {
            Ok(report) => {
                assert!(!is_careless && report.scenarios.len() > 5);
                assert_eq!((report.postponements, report.is_given_up), (vec![HOUR], refuses));
            }
            Err(it) => assert!(is_careless && it.to_string().contains("gave the work up"), "{it}"),
        }
    }
}
