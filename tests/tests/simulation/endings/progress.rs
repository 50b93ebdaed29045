//! Attempts count from the last progress, and work without progress becomes overdue.

use std::collections::HashSet;

use fence_runtime::admin::Health;
use fence_tests::{conformance, parked::HOUR};

use super::{Reply::*, *};
use crate::service::{DAY, billing};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_backfill_with_occasional_failures_finishes,
    endless_failures_or_postponements_become_overdue,
    so_do_endless_postponements_without_a_scheduler,
}

mod logic {
    use super::*;
    conformance! { on sqlite:
        failures_without_progress_still_count,
        one_long_delay_is_not_overdue,
        a_late_retry_is_not_overdue_at_once,
        a_half_done_period_that_is_always_postponed_is_overdue,
    }
}

/// 30 batches. Each in `failing` fails that many times. Returns the attempts that have run.
async fn backfill<D: Settable>(
    service: &Service<D>,
    work: &Work,
    failing: &[(u32, u32)],
) -> Vec<u32> {
    let failures = failing.iter().flat_map(|&(batch, times)| (0..times).map(move |it| (batch, it)));
    let (failures, attempts) =
        (Arc::new(Mutex::new(HashSet::<_>::from_iter(failures))), Arc::new(Mutex::new(vec![])));
    let backfill = || {
        let (failures, attempts) = (failures.clone(), attempts.clone());
        let job = job(LEASE, move |ctx| {
            Box::pin(async move {
                attempts.lock().unwrap().extend(ctx.attempt());
                let batches = ctx.batches("rows", 0_u32, async |_, at| {
                    let fails = (0..9).any(|it| failures.lock().unwrap().remove(&(at, it)));
                    anyhow::ensure!(!fails, "deadlock");
                    Ok((at < 30).then_some(at + 1))
                });
                batches.await.map(drop)
            })
        });
        job.work(work.clone().max_attempts(3).backoff(MINUTE, MINUTE * 2))
    };
    let mut replica = service.scheduler().job(backfill).stepped();
    // Only the first backoff fits into this time.
    for _ in 0..9 {
        after(service, MINUTE + SECOND, &mut replica).await;
        assert_ne!(service.status(LEASE).await.0, Health::Overdue);
    }
    attempts.lock().unwrap().clone()
}

async fn a_backfill_with_occasional_failures_finishes<D: Settable>(db: D) {
    let every_fifth = [5, 10, 15, 20, 25, 30].map(|batch| (batch, 1));
    for work in [payout(), Work::every(DAY, Duration::ZERO)] {
        let service = Service::new(db.another().await).await;
        assert_eq!(backfill(&service, &work, &every_fifth).await, [1, 2, 3, 4, 5, 6, 7]);
        assert_eq!(service.status(LEASE).await.0, Health::Ok);
    }
}

async fn failures_without_progress_still_count<D: Settable>(db: D) {
    let service = Service::new(db).await;
    assert_eq!(backfill(&service, &payout(), &[(5, 2), (10, 9)]).await, [1, 2, 3, 4, 5]);
    assert_eq!(service.listed().await, ["pay given_up x1 5 failed: deadlock"]);
}

async fn endless_failures_or_postponements_become_overdue<D: Settable>(db: D) {
    let (work, throttles) = (&payout().backoff(SECOND * 90, MINUTE * 4), Throttles(MINUTE));
    for replies in [[Fails, Fails], [throttles, throttles], [throttles, Fails]] {
        let service = Service::new(db.another().await).await;
        let provider = Provider::new(&replies.repeat(20));
        let mut replica = provider.replica(&service, work, false);
        let mut overdue = Vec::new();
        for minute in (0..=16).step_by(2) {
            after(&service, MINUTE * 2, &mut replica).await;
            let (health, cause) = service.status(LEASE).await;
            assert_eq!(health == Health::Overdue, cause.starts_with("never finishing"), "{cause}");
            overdue.extend((health == Health::Overdue).then_some(minute));
        }
        // Four minutes and the grace period after the first failure, or after the first delay.
        let first = if matches!(replies[0], Fails) { 10 } else { 12 };
        assert_eq!(overdue, Vec::from_iter((first..=16).step_by(2)), "{replies:?}");
        provider.replies.lock().unwrap().clear();
        after(&service, MINUTE * 4, &mut replica).await;
        assert_eq!(service.status(LEASE).await.0, Health::Ok);
    }
}

async fn so_do_endless_postponements_without_a_scheduler<D: Settable>(db: D) {
    let (service, provider) = (Service::new(db).await, Provider::new(&[Throttles(HOUR); 4]));
    // The default backoff has a cap of an hour, which counts from the second attempt.
    for is_overdue in [false, false, false, true] {
        service.wait(HOUR + SECOND).await;
        service.fence.run(provider.job::<D>(LEASE, &payout(), false)).await.unwrap_err();
        service.fence.released().await;
        assert_eq!(service.status(LEASE).await.1.starts_with("never finishing"), is_overdue);
    }
}

/// The job has been paused, for example, between its two failures.
async fn a_late_retry_is_not_overdue_at_once<D: Settable>(db: D) {
    let (service, provider) = (Service::new(db).await, Provider::new(&[Fails, Fails]));
    for time in [SECOND, DAY] {
        assert_eq!(provider.after(&service, time, &payout(), false).await.len(), 1);
    }
    assert_eq!(service.status(LEASE).await.0, Health::Failing);
}

async fn one_long_delay_is_not_overdue<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, &payout());
    let provider = Provider::new(&[Fails, Throttles(DAY * 7)]);
    for time in [SECOND, MINUTE, DAY * 6] {
        provider.after(&service, time, work, false).await;
    }
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
    // Nobody comes back for it.
    service.wait(DAY + HOUR).await;
    assert_eq!(service.listed().await, ["pay not_retried x1 1 postponed"]);
}

async fn a_half_done_period_that_is_always_postponed_is_overdue<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, &billing());
    let long = Throttles(DAY + HOUR);
    let provider = Provider::new(&[long, Pays, long]);
    for (time, calls, health) in [
        (SECOND, 0, Health::Ok),
        (HOUR * 2, 1, Health::Ok),
        (DAY, 1, Health::Ok),
        (HOUR, 1, Health::Overdue),
    ] {
        let made = provider.after(&service, time, work, true).await.len();
        assert_eq!((made, service.status(LEASE).await.0), (calls, health));
    }
    assert_eq!(service.listed().await, [""; 0]);
}
