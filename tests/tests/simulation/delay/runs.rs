//! When a delayed job runs, and what its status shows meanwhile.

use std::{
    future::ready,
    sync::{Mutex, atomic::Ordering::SeqCst},
    time::Duration,
};

use fence_runtime::{ErrorKind, RunError, Work, admin::Health, testing};
use fence_tests::{conformance, jobs::job, parked::HOUR};

use super::{MARCH_19, MARCH_20, MINUTE, NOTHING, closing, hour, lagging, time};
use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service},
};

conformance! { on sqlite, postgres, mysql, mariadb:
    a_period_waits_without_a_lease_or_an_attempt,
    lateness_counts_from_the_end_of_the_delay,
    a_delay_can_be_longer_than_the_period,
    an_edit_applies_at_once_to_untried_periods,
    a_returning_tenant_takes_up_its_waiting_periods,
    a_job_that_never_succeeds_is_overdue_after_two_periods,
    a_longer_delay_holds_up_no_half_done_period,
}

mod logic {
    use super::*;

    conformance! { on sqlite:
        run_and_run_due_leave_a_waiting_period,
        a_failed_period_is_retried_until_the_next_may_start,
        a_scheduler_remembers_no_start_before_the_delay,
        periods_still_wait_after_the_clock_was_ahead,
        only_the_test_kit_starts_a_period_early,
        a_delay_has_limits,
        an_old_replica_leaves_no_false_alarm,
        run_due_ends_although_runs_outlast_their_period,
    }
}

async fn a_period_waits_without_a_lease_or_an_attempt<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.fence = service.db.builder(service.pool.clone()).history(DAY).build().await.unwrap();
    assert_eq!(service.bills_after(MINUTE * 149, &closing()).await, NOTHING);
    service.assert_healthy_until("03-20 03:00").await;
    let status = service.schedule_status().await;
    assert_eq!(status.schedule.unwrap(), "every 1d delay 3h");
    assert_eq!((status.attempts, status.work_key), (0, None));
    let acquired = "SELECT count(*) FROM fenced_job_leases WHERE owner_token <> ''";
    assert_eq!(service.db.int(acquired).await, 0);
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_history").await, 0);

    assert_eq!(service.bills_after(MINUTE, &closing()).await, [MARCH_19]);
    service.assert_healthy_until("03-21 03:00").await;
    assert_eq!(service.bills_after(HOUR * 22, &closing()).await, NOTHING);
    assert_eq!(service.schedule_status().await.work_key.unwrap(), "2027-03-20T00:00:00Z/P1D");
}

async fn lateness_counts_from_the_end_of_the_delay<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let work = closing().start_within(HOUR * 2);
    service.work(&work).await;
    // The first period has a work row. No process runs when the second ends, so that has none.
    for (wait, start, period) in [(149, "03-20 03:00", MARCH_19), (1380, "03-21 03:00", MARCH_20)] {
        service.wait(MINUTE * wait).await;
        service.assert_healthy_until(start).await;
        service.wait(HOUR).await;
        assert_eq!(service.status(LEASE).await.0, Health::Overdue);
        assert_eq!(service.bills_after(Duration::ZERO, &work).await, [period]);
    }
    assert_eq!(service.bills_after(HOUR * 26, &work).await, NOTHING);
    assert_eq!(service.listed().await, ["03-21 00:00..03-22 00:00 too_late x1 0"]);
}

async fn a_delay_can_be_longer_than_the_period<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut replica = service.scheduler().job(|| service.job(LEASE, lagging())).stepped();
    for half_hours in 1..=16_u32 {
        replica.step().await;
        service.fence.released().await;
        let started = half_hours.checked_sub(11).filter(|it| it % 2 == 0);
        assert_eq!(service.billed(), Vec::from_iter(started.map(|it| hour(it / 2))));
        let next_hour = half_hours.div_ceil(2).max(5);
        service.assert_healthy_until(&format!("03-20 {next_hour:02}:30")).await;
        service.wait(MINUTE * 30).await;
    }
    drop(replica);
    let recent = service.admin.recent_periods("bill").await.unwrap().periods;
    assert_eq!(Vec::from_iter(recent.iter().map(|it| it.done)), [1, 1, 1, 0]);

    // At 16:30, `catch_up` counts back from the period that ended at 12:00.
    let billed = service.bills_after(HOUR * 8, &lagging().catch_up(1)).await;
    assert_eq!(billed, [hour(10), hour(11)]);
    let missed = (3..10).map(|start| hour(start) + " missed x1 0");
    assert_eq!(service.listed().await, Vec::from_iter(missed));
}

async fn an_edit_applies_at_once_to_untried_periods<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let delay = Mutex::new(Some(HOUR * 3));
    let list = || ready(anyhow::Ok([*delay.lock().unwrap()]));
    let job = |delay: Option<Duration>| service.job(LEASE, closing().delay(delay));
    let mut replica = service.scheduler().each(list, job).stepped();
    for (hours, start) in [(3, "03-20 03:00"), (5, "03-20 05:00"), (1, "03-20 01:00")] {
        *delay.lock().unwrap() = Some(HOUR * hours);
        replica.step().await;
        service.assert_healthy_until(start).await;
    }
    assert_eq!(service.billed(), NOTHING);

    *delay.lock().unwrap() = None;
    replica.step().await;
    service.fence.released().await;
    assert_eq!(service.billed(), [MARCH_19]);
    service.assert_healthy_until("03-21 00:00").await;
}

async fn a_returning_tenant_takes_up_its_waiting_periods<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let tenants = Mutex::new(vec![LEASE]);
    let list = || ready(anyhow::Ok(tenants.lock().unwrap().clone()));
    let job = |lease: &'static str| service.job(lease, lagging());
    let mut replica = service.scheduler().each(list, job).stepped();
    replica.step().await;
    service.wait(HOUR * 3).await;
    tenants.lock().unwrap().clear();
    replica.step().await;
    replica.step().await;
    drop(replica);
    assert_eq!(service.listed().await, [0, 1, 2].map(|start| hour(start) + " retired x1 0"));

    assert_eq!(service.bills_after(HOUR, &lagging()).await, NOTHING);
    service.assert_healthy_until("03-20 05:30").await;
    for start in 0..3 {
        assert_eq!(service.bills_after(HOUR, &lagging()).await, [hour(start)]);
    }
}

async fn a_job_that_never_succeeds_is_overdue_after_two_periods<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let work = lagging().required(false);
    service.work(&work).await;
    assert_eq!(service.bills_after(HOUR * 5, &work).await, [hour(0)]);
    let postponing = || -> Bill<D> {
        job(LEASE, |ctx| Box::pin(async move { Err(ctx.postpone(DAY).into()) })).work(work.clone())
    };
    for health in [Health::Ok, Health::Ok, Health::Overdue] {
        service.wait(HOUR).await;
        assert_eq!(service.scheduler().job(postponing).run_due().await.unwrap().postponed, 1);
        service.fence.released().await;
        assert_eq!(service.status(LEASE).await.0, health);
    }
}

async fn run_and_run_due_leave_a_waiting_period<D: Settable>(db: D) {
    let service = Service::new(db).await;
    // A call that comes just after the delay of an occurrence would take that one.
    service.wait(MINUTE * 10).await;
    for (lease, work, minutes) in [(LEASE, closing(), 140), ("new", lagging(), 290)] {
        let skipped = service.fence.run(service.job(lease, work)).await.unwrap_err();
        let RunError::NotDue(not_due) = skipped else { panic!("{skipped}") };
        assert_eq!(not_due.due_in, Some(MINUTE * minutes));
    }
    let run_due = || service.scheduler().job(|| service.job(LEASE, closing())).run_due();
    assert_eq!(run_due().await.unwrap(), Default::default());
    service.wait(MINUTE * 140).await;
    assert_eq!(run_due().await.unwrap().succeeded, 1);
    service.wait(DAY).await;
    service.fence.run(service.job(LEASE, closing())).await.unwrap();
    assert_eq!(service.billed(), [MARCH_19, MARCH_20]);
}

async fn a_failed_period_is_retried_until_the_next_may_start<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.fail(Some("no rates"));
    service.bills_after(HOUR * 3, &closing()).await;
    service.fail(None);
    // The next period has ended by now. A longer delay does not hold up the retry either.
    assert_eq!(service.bills_after(HOUR * 23, &closing().delay(DAY * 2)).await, [MARCH_19]);
    assert_eq!(service.listed().await, NOTHING);
}

/// After downtime, a period starts without having waited, so the next is planned from memory.
async fn a_scheduler_remembers_no_start_before_the_delay<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut replica = service.scheduler().job(|| service.job(LEASE, closing())).stepped();
    for (hours, runs) in [(3, 1), (24, 1), (24, 1), (21, 0), (3, 1)] {
        service.wait(HOUR * hours).await;
        replica.step().await;
        service.fence.released().await;
        assert_eq!(service.billed().len(), runs);
    }
}

async fn an_old_replica_leaves_no_false_alarm<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.wait(HOUR * 3).await;
    let mut old = service.scheduler().job(|| service.job(LEASE, closing().delay(HOUR))).stepped();
    old.step().await;
    service.fence.released().await;
    // The deploy of a longer delay spans midnight, and the old replica is the last to plan.
    assert_eq!(service.bills_after(HOUR * 21, &closing()).await, [MARCH_19]);
    old.step().await;
    service.wait(HOUR * 2).await;
    service.assert_healthy_until("03-21 03:00").await;
}

async fn a_longer_delay_holds_up_no_half_done_period<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let half_done: Bill<D> = job(LEASE, |ctx| {
        Box::pin(async move {
            ctx.step("debit", async |_| anyhow::Ok(())).await?;
            Err(ctx.postpone(HOUR).into())
        })
    });
    service.fence.run(half_done.work(closing().delay(None))).await.unwrap_err();
    service.fence.released().await;
    service.work(&closing()).await;
    assert_eq!(time(service.schedule_status().await.next_retry.unwrap()), "03-20 01:30");
    assert_eq!(service.bills_after(HOUR, &closing()).await, [MARCH_19]);
}

async fn run_due_ends_although_runs_outlast_their_period<D: Settable>(db: D) {
    let service = &Service::new(db).await;
    let work = lagging().catch_up(3);
    service.work(&work).await;
    // Two periods are due. Of those whose delay ends during the call, one runs.
    service.wait(HOUR * 6).await;
    let slow = || {
        let job = job::<D::Db, (), anyhow::Error>(LEASE, |_| {
            service.now.fetch_add(2 * 3600, SeqCst);
            Box::pin(async { Ok(()) })
        });
        job.work(work.clone())
    };
    assert_eq!(service.scheduler().job(slow).run_due().await.unwrap().succeeded, 3);
}

async fn periods_still_wait_after_the_clock_was_ahead<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.work(&lagging()).await;
    assert_eq!(service.bills_after(HOUR * 10, &lagging()).await, [hour(5)]);
    service.rewind(HOUR * 10).await;
    for now in 1..18_u32 {
        let due = now.checked_sub(5).filter(|start| *start != 5).map(hour);
        assert_eq!(service.bills_after(HOUR, &lagging()).await, Vec::from_iter(due), "{now}:30");
    }
    assert_eq!(service.listed().await, NOTHING);
}

async fn only_the_test_kit_starts_a_period_early<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let job = || service.job(LEASE, closing());
    let unwrapped = testing::takeover(&service.fence, job(), testing::Point::End, async {}).await;
    let error = unwrapped.unwrap_err().to_string();
    assert!(error.contains("`delay`") && error.contains("testing::occurrence"), "{error}");
    service.fence.run(testing::occurrence(job(), "2027-03-20")).await.unwrap();
    assert_eq!(service.billed(), [MARCH_19]);
}

async fn a_delay_has_limits<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let rejection =
        async |lease: &str, work| match service.fence.run(service.job(lease, work)).await {
            Err(RunError::Fence(error)) if error.kind() == ErrorKind::Config => error.to_string(),
            other => panic!("{other:?}"),
        };
    for (work, longest, text) in [
        (Work::every(MINUTE, Duration::ZERO), MINUTE * 1000, "1000m"),
        (Work::cron("0 0 1 * *", "UTC"), DAY * 365, "365d"),
        (Work::cron("*/5 * * * *", "UTC"), MINUTE * 5000, "5000m"),
        (Work::cron("* * 9 * * *", "UTC"), Duration::from_secs(1000), "1000s"),
    ] {
        let allowed = service.fence.run(service.job(text, work.clone().delay(longest))).await;
        assert!(matches!(allowed, Ok(()) | Err(RunError::NotDue(_))), "{allowed:?}");
        for delay in [longest + Duration::from_millis(1), Duration::MAX] {
            let error = rejection(text, work.clone().delay(delay)).await;
            assert!(error.contains(&format!("must be at most {text} ")), "{error}");
        }
    }
    let error = rejection("once", Work::once("key").delay(HOUR)).await;
    assert!(error.contains("`delay` requires `cron` or `every`"), "{error}");
}
