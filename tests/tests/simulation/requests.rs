//! Requests, cancellations and postponements that meet work in an unusual state.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use fence_runtime::{
    ErrorKind, Work,
    admin::{Health, Selector},
};
use fence_tests::{conformance, jobs::job, parked::HOUR, stepper::within};

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    cancelled_once_work_is_never_pruned,
    a_retry_finds_once_work_under_another_name,
    a_retry_with_its_key_wakes_postponed_once_work,
    a_rerun_that_is_always_postponed_is_overdue,
    a_rerun_of_dropped_work_has_all_its_attempts,
    dismissed_work_that_postpones_waits,
    a_crash_after_a_guards_completion_is_no_failure,
    a_trigger_ends_the_backoff_of_a_continuous_job,
}

fn payout() -> Work {
    Work::once("payout").name("pay").max_attempts(1)
}

fn unit() -> Selector {
    Selector::all().lease(&lease()).key("payout")
}

/// Counts its runs, and postpones each by a day.
fn postponing<D: Settable>(work: Work, runs: &Arc<AtomicU32>) -> Bill<D> {
    let runs = runs.clone();
    job(LEASE, move |ctx| {
        Box::pin(async move {
            runs.fetch_add(1, SeqCst);
            Err(ctx.postpone(DAY).into())
        })
    })
    .work(work)
}

async fn cancelled_once_work_is_never_pruned<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    let builder = service.db.builder(service.pool.clone()).forget_done_after(DAY);
    service.fence = builder.build().await.unwrap();
    let debits = Arc::new(AtomicU32::new(0));
    let pay = || -> Bill<D> {
        let debits = debits.clone();
        job(LEASE, move |ctx| {
            Box::pin(async move {
                ctx.step("debit", async |_| anyhow::Ok(debits.fetch_add(1, SeqCst))).await?;
                anyhow::bail!("the bank is closed")
            })
        })
        .work(payout())
    };
    service.scheduler().job(pay).run_due().await.unwrap();
    service.admin.cancel(&unit(), HOUR, "wrong account").await.unwrap();
    // As if an older release had cancelled it.
    service.db.sql("UPDATE fenced_job_work SET retention = 1").await;
    service.wait(DAY * 400).await;
    service.fence.prune().await.unwrap();
    service.scheduler().job(pay).run_due().await.unwrap();
    assert_eq!(debits.load(SeqCst), 1);
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_steps").await, 1);
}

async fn a_retry_finds_once_work_under_another_name<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fail(Some("down"));
    service.work(&payout()).await;
    let mut old = service
        .scheduler()
        .job(|| job(LEASE, |_| Box::pin(async { anyhow::Ok(()) })).work(payout()))
        .stepped();
    old.step().await;
    // A canary renames the job, and is withdrawn.
    service.restart().await;
    service.work(&payout().name("transfer")).await;
    assert_eq!(service.names().await, ["transfer"]);

    assert_eq!(service.admin.retry(&unit(), "why", |_| ()).await.unwrap().requested, 1);
    within("the old replica works", old.step()).await;
    assert_eq!(service.listed().await, [""; 0]);
}

async fn a_retry_with_its_key_wakes_postponed_once_work<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let runs = Arc::default();
    let mut replica = service.scheduler().job(|| postponing::<D>(payout(), &runs)).stepped();
    replica.step().await;
    for (selector, expected) in [(Selector::all(), 1), (unit(), 2), (unit(), 3)] {
        service.wait(HOUR / 60).await;
        service.admin.retry(&selector, "approved", |_| ()).await.unwrap();
        within("the replica works", replica.step()).await;
        assert_eq!(runs.load(SeqCst), expected);
        assert_eq!(service.listed().await, [""; 0]);
    }
}

async fn a_rerun_that_is_always_postponed_is_overdue<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let monthly = || Work::cron("0 2 20 * *", "UTC");
    for after in [Duration::ZERO, HOUR * 2] {
        service.wait(after).await;
        service.work(&monthly()).await;
    }
    service.admin.rerun(&lease(), None, "2027-03-20", "why").await.unwrap();
    let runs = Arc::default();
    for expected in [Health::Ok, Health::Overdue] {
        service.scheduler().job(|| postponing::<D>(monthly(), &runs)).run_due().await.unwrap();
        service.wait(DAY).await;
        assert_eq!(service.status(LEASE).await.0, expected);
    }
    assert!(service.status(LEASE).await.1.starts_with("never finishing"));
}

async fn a_rerun_of_dropped_work_has_all_its_attempts<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let work = daily().max_attempts(2);
    service.work(&work).await;
    service.fail(Some("down"));
    for after in [HOUR * 2, HOUR] {
        service.wait(after).await;
        service.work(&work).await;
    }
    // The replica sleeps after this success, so only the request is planned next.
    service.fail(None);
    service.wait(DAY).await;
    let mut replica = service.scheduler().job(|| service.job(LEASE, work.clone())).stepped();
    replica.step().await;
    assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00"]);

    service.admin.rerun(&lease(), None, "2027-03-20", "why").await.unwrap();
    for error in [Some("down"), None] {
        service.fail(error);
        within("the replica works", replica.step()).await;
        service.wait(HOUR).await;
    }
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00"]);
}

async fn dismissed_work_that_postpones_waits<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.fail(Some("down"));
    service.fence.run(service.job(LEASE, payout())).await.unwrap_err();
    service.admin.dismiss(&lease(), None, None, "why").await.unwrap();
    let runs = Arc::default();
    for (after, expected) in [(HOUR, 1), (HOUR, 1), (DAY, 2)] {
        service.wait(after).await;
        service.fence.run(postponing::<D>(payout(), &runs)).await.unwrap_err();
        assert_eq!(runs.load(SeqCst), expected);
    }
    assert_eq!(service.listed().await, [""; 0]);
}

/// A guard's commit writes the completion record, and leaves the release to the run.
async fn a_crash_after_a_guards_completion_is_no_failure<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.fence.run(service.job(LEASE, payout())).await.unwrap();
    let crash = "UPDATE fenced_job_leases
                 SET leased_until = acquired_at, outcome = NULL, ended_at = NULL";
    service.db.sql(crash).await;
    service.wait(HOUR).await;
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
    assert!(service.fence.run(service.job(LEASE, payout())).await.unwrap_err().is_done());
    service.fence.released().await;
    assert_eq!(service.status(LEASE).await.0, Health::Ok);

    // A later run that crashes has completed nothing.
    service.db.sql(format!("{crash}, fence_token = fence_token + 1")).await;
    assert_eq!(service.status(LEASE).await.0, Health::Failing);
}

async fn a_trigger_ends_the_backoff_of_a_continuous_job<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let runs = Arc::new(AtomicU32::new(0));
    let relay = || -> Bill<D> {
        let runs = runs.clone();
        job(LEASE, move |_| {
            Box::pin(async move {
                runs.fetch_add(1, SeqCst);
                anyhow::bail!("the broker is gone")
            })
        })
        .work(Work::unnamed().name("relay").backoff(HOUR, HOUR))
    };
    let mut replica = service.scheduler().continuous(relay).stepped();
    replica.step().await;
    let failure = service.admin.jobs(&Selector::all()).await.unwrap().jobs.remove(0).latest_failure;
    let failure = failure.unwrap();
    assert_eq!(failure.to_string(), "attempt 1 failed: the broker is gone");
    assert!(failure.next_retry.is_some());
    for expected in [2, 3] {
        service.wait(Duration::from_secs(5)).await;
        service.admin.trigger(&lease(), None, "it is repaired").await.unwrap();
        // The second step shows that the request has ended.
        for _ in 0..2 {
            within("the replica works", replica.step()).await;
            assert_eq!(runs.load(SeqCst), expected);
        }
    }
    let error = service.admin.rerun(&lease(), None, "2027", "why").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.to_string().contains("fence trigger"), "{error}");
}
