//! How long a job pauses after its holder has crashed.

use std::{
    future::pending,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use fence_runtime::Work;
use fence_tests::{conformance, jobs::job, parked::HOUR, stepper::within};
use tokio::sync::Notify;

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service, lease},
    world::START,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_period_pauses_for_the_ttl_and_then_backs_off,
    once_work_does_the_same,
    a_continuous_job_that_has_lasted_gets_no_backoff,
    only_the_first_of_several_crashing_periods_is_retried_at_once,
}

/// Far above the test's real time, so that no renewal is sent.
const TTL: Duration = HOUR;
const STEP: Duration = Duration::from_mins(10);

/// Each run hangs, as if its process had been killed. Returns the hours at which four of them have
/// started, each on a new replica, and checks that the status has announced each of those times,
/// unless a new period has come first.
async fn starts<D: Settable>(db: D, work: Work, is_continuous: bool) -> Vec<f64> {
    let service = Service::new(db).await;
    let mut times = Vec::new();
    let started = Arc::new(Notify::new());
    let crashing = || -> Bill<D> {
        let started = started.clone();
        let body = job(LEASE, move |_| {
            started.notify_one();
            Box::pin(pending())
        });
        body.work(work.clone()).ttl(TTL)
    };
    let mut crashed = Vec::new();
    let mut now = START;
    let mut announced = None;
    while times.len() < 4 {
        let fence = service.db.builder(service.pool.clone()).build().await.unwrap();
        let scheduler = fence.scheduler();
        let scheduler =
            if is_continuous { scheduler.continuous(crashing) } else { scheduler.job(crashing) };
        let mut replica = scheduler.stepped();
        loop {
            tokio::select! {
                () = within("a step", replica.step()) => {}
                () = started.notified() => break,
            }
            service.wait(STEP).await;
            now += STEP.as_secs().cast_signed();
            let report = service.admin.lease(&lease()).await.unwrap().unwrap();
            announced = report.jobs[0].next_retry.or(announced);
        }
        let attempts = "SELECT max(attempts) FROM fenced_job_work WHERE state = 'running'";
        let is_retry = is_continuous || service.db.int(attempts).await > 1;
        if let Some(time) = announced.take().filter(|_| is_retry) {
            // With its jitter, the time can be less than a second after the previous step.
            let start = UNIX_EPOCH + Duration::from_secs(now.cast_unsigned());
            assert!(start - STEP < time && time <= start, "announced {time:?}, started {start:?}");
        }
        times.push((now - START) as f64 / 3600.0);
        crashed.push(replica);
        // The next replica finds the lease held.
        service.wait(STEP).await;
        now += STEP.as_secs().cast_signed();
    }
    times
}

/// Jitter shortens a backoff by up to a tenth.
#[track_caller]
fn assert_pauses(starts: &[f64], hours: impl IntoIterator<Item = f64>) {
    for (pair, most) in starts.windows(2).zip(hours) {
        let pause = pair[1] - pair[0];
        assert!(pause >= (most * 0.9).max(1.0) - 0.01 && pause <= most + 0.17, "{starts:?}");
    }
}

async fn a_period_pauses_for_the_ttl_and_then_backs_off<D: Settable>(db: D) {
    let work = Work::every(DAY, Duration::ZERO).backoff(TTL, DAY);
    assert_pauses(&starts(db, work, false).await, [1.0, 2.0, 4.0]);
}

async fn once_work_does_the_same<D: Settable>(db: D) {
    let work = Work::once("payout").backoff(TTL, DAY);
    assert_pauses(&starts(db, work, false).await, [1.0, 2.0, 4.0]);
}

/// A run of an hour ends a series of failures.
async fn a_continuous_job_that_has_lasted_gets_no_backoff<D: Settable>(db: D) {
    let work = Work::unnamed().backoff(TTL, DAY);
    assert_pauses(&starts(db, work, true).await, [1.0, 1.0, 1.0]);
}

async fn only_the_first_of_several_crashing_periods_is_retried_at_once<D: Settable>(db: D) {
    let every = |hours: u64| {
        let length = hours * 3600;
        let offset = Duration::from_secs(START.cast_unsigned() % length);
        Work::every(Duration::from_secs(length), offset).backoff(TTL, DAY)
    };
    assert_eq!(starts(db.another().await, every(2), false).await, [0.0, 1.0, 2.0, 4.0]);
    // A longer period still gets its retry.
    let work = every(8).max_attempts(2);
    assert_pauses(&starts(db, work, false).await[1..], [7.0, 5.0]);
}
