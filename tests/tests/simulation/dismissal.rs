//! A dismissal keeps the records of steps, so only `rerun_afresh` repeats one that has committed.

use std::time::Duration;

use fence_runtime::{
    Error, ErrorKind, RunError, Work,
    admin::{Health, Selector},
};
use fence_tests::{conformance, parked::HOUR, stepper::within};

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, WORK_ROWS, daily, lease},
    steps::{Debits, End, RECORDS},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    dismissed_work_with_steps_starts_by_no_path,
    retry_continues_dismissed_work_and_afresh_repeats_it,
    repeat_does_not_start_dismissed_work,
    a_start_that_fails_leaves_the_work_dismissed,
    a_start_that_commits_a_step_lists_the_work_again,
    dismissed_once_work_is_pruned_like_its_completion_record,
    a_dismissed_period_is_pruned_unless_it_is_the_latest,
    a_dismissed_period_keeps_its_steps_for_a_late_rerun,
    a_dismissed_rerun_keeps_its_steps,
    a_dismissed_rerun_does_not_hide_one_that_failed_earlier,
    a_dismissed_period_whose_rerun_is_dismissed_is_ok,
    dismissing_a_rerun_deletes_its_pending_requests,
}

const DONE: &str = "SELECT count(*) FROM fenced_job_done";
const KEY: &str = "2027-03-20T02:00:00";

fn payout() -> Work {
    Work::once("payout").name("pay").max_attempts(1)
}

/// The work has failed in this way, and is dismissed.
async fn dismissed<D: Settable>(db: D, work: &Work, end: End) -> (Service<D>, Debits) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    for _ in 0..2 {
        debits.work(&service, work, end).await;
        service.wait(HOUR * 2).await;
    }
    assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
    assert_eq!(debits.take().len(), usize::from(end == End::Fails));
    (service, debits)
}

fn assert_names_both_ways(error: &Error) {
    let text = error.to_string();
    let has_both = text.contains("retry") && text.contains("--afresh");
    assert!(error.kind() == ErrorKind::Config && has_both, "{text}");
}

async fn dismissed_work_with_steps_starts_by_no_path<D: Settable>(db: D) {
    for (work, key) in [(payout(), "payout"), (daily().max_attempts(1), KEY)] {
        let (service, debits) = dismissed(db.another().await, &work, End::Fails).await;
        let (admin, fence) = (&service.admin, &service.fence);
        let job = || debits.job::<D>(LEASE, work.clone(), End::Succeeds);
        match fence.run(job()).await.unwrap_err() {
            RunError::Fence(error) => assert_names_both_ways(&error),
            error => assert!(key == KEY && matches!(error, RunError::NotDue(_)), "{error}"),
        }
        assert!(fence.start(job()).await.is_err());
        if key == KEY {
            assert_names_both_ways(&admin.rerun(&lease(), None, key, "why").await.unwrap_err());
        }
        for selector in [Selector::all(), Selector::all().key(key), Selector::all().lease(&lease())]
        {
            assert_eq!(admin.retry(&selector, "why", |_| ()).await.unwrap().requested, 0);
        }
        debits.work(&service, &work, End::Succeeds).await;
        assert_eq!((debits.take().len(), service.db.int(DONE).await), (0, 0));
        assert_eq!((service.db.int(RECORDS).await, service.status(LEASE).await.0), (1, Health::Ok));
    }
}

async fn retry_continues_dismissed_work_and_afresh_repeats_it<D: Settable>(db: D) {
    for (work, key) in [(payout(), "payout"), (daily().max_attempts(1), KEY)] {
        for is_afresh in [false, true] {
            let (service, debits) = dismissed(db.another().await, &work, End::Fails).await;
            let (admin, unit) = (&service.admin, Selector::all().lease(&lease()).key(key));
            let shown = async |it: Selector| admin.unfinished(&it.into()).await.unwrap().work.len();
            assert_eq!(
                (shown(unit.clone()).await, shown(unit.clone().with_dismissed()).await),
                (0, 1)
            );
            match is_afresh {
                true => drop(admin.rerun_afresh(&lease(), None, key, "why").await.unwrap()),
                false => assert_eq!(admin.retry(&unit, "why", |_| ()).await.unwrap().requested, 1),
            }
            debits.work(&service, &work, End::Succeeds).await;
            assert_eq!((debits.take().len(), service.db.int(DONE).await), (is_afresh.into(), 1));
            assert_eq!((service.db.int(RECORDS).await, service.db.int(WORK_ROWS).await), (0, 0));
        }
    }
}

async fn repeat_does_not_start_dismissed_work<D: Settable>(db: D) {
    let periodic = Work::every(DAY, Duration::ZERO).name("pay").max_attempts(1);
    for (work, name) in [(payout(), "pay"), (payout(), "renamed"), (periodic, "pay")] {
        let (service, debits) = dismissed(db.another().await, &work, End::Fails).await;
        let (polled, mut polls) = tokio::sync::watch::channel(0);
        let job = || {
            polled.send_modify(|polls| *polls += 1);
            debits.job::<D>(LEASE, work.clone().name(name), End::Succeeds)
        };
        tokio::select! {
            _ = service.fence.repeat(HOUR / 3_600_000, job) => unreachable!(),
            _ = within("it polls", polls.wait_for(|polls| *polls > 2)) => {}
        }
        assert_eq!((debits.take().len(), service.db.int(DONE).await), (0, 0));
    }
}

async fn a_start_that_fails_leaves_the_work_dismissed<D: Settable>(db: D) {
    let (service, debits) = dismissed(db, &payout(), End::FailsWithoutSteps).await;
    let start = async |end| {
        let job = debits.job::<D>(LEASE, payout().max_attempts(5), end);
        service.fence.start(job).await.unwrap().await
    };
    assert!(matches!(start(End::FailsWithoutSteps).await, Err(RunError::Job(_))));
    service.wait(DAY).await;
    debits.work(&service, &payout().max_attempts(5), End::Succeeds).await;
    assert_eq!((service.listed().await.len(), debits.take().len()), (0, 0));
    start(End::Succeeds).await.unwrap();
    assert_eq!((debits.take().len(), service.db.int(WORK_ROWS).await), (1, 0));
}

/// The operator has dismissed work without effects, and has not seen this debit.
async fn a_start_that_commits_a_step_lists_the_work_again<D: Settable>(db: D) {
    let (service, debits) = dismissed(db, &payout(), End::FailsWithoutSteps).await;
    let run = |end| service.fence.run(debits.job::<D>(LEASE, payout(), end));
    assert!(matches!(run(End::Fails).await, Err(RunError::Job(_))));
    assert_eq!(service.listed().await, ["payout given_up x1 2 failed: closed"]);
    run(End::Succeeds).await.unwrap();
    assert_eq!((debits.take().len(), service.listed().await.len()), (1, 0));
}

async fn dismissed_once_work_is_pruned_like_its_completion_record<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let forgets = service.db.builder(service.pool.clone()).forget_done_after(DAY * 10);
    let forgets = forgets.build().await.unwrap();
    for (fence, key) in [(&forgets, "dismissed"), (&forgets, "listed"), (&service.fence, "kept")] {
        let job = debits.job::<D>(LEASE, Work::once(key).max_attempts(1), End::Fails);
        fence.run(job).await.unwrap_err();
    }
    // The retention counts from the dismissal.
    service.wait(DAY * 20).await;
    for key in ["dismissed", "kept"] {
        service.admin.dismiss(&lease(), None, Some(key), "why").await.unwrap();
    }
    for (days, rows) in [(9, 3), (2, 2), (400, 2)] {
        service.wait(DAY * days).await;
        forgets.prune().await.unwrap();
        assert_eq!((service.db.int(WORK_ROWS).await, service.db.int(RECORDS).await), (rows, rows));
    }
    let pruned = "SELECT count(*) FROM fenced_job_steps WHERE work_key = 'dismissed'";
    assert_eq!(service.db.int(pruned).await, 0);
}

async fn a_dismissed_period_is_pruned_unless_it_is_the_latest<D: Settable>(db: D) {
    let work = daily().required(true).max_attempts(1);
    let (service, debits) = dismissed(db, &work, End::FailsWithoutSteps).await;
    let is_kept_after = async |days: u32| {
        service.wait(DAY * days).await;
        service.fence.prune().await.unwrap();
        service.db.int(format!("{WORK_ROWS} WHERE work_key = '{KEY}'")).await == 1
    };
    assert!(is_kept_after(30).await);
    debits.work(&service, &work, End::SucceedsWithoutSteps).await;
    assert!(!is_kept_after(0).await);
}

async fn a_dismissed_period_keeps_its_steps_for_a_late_rerun<D: Settable>(db: D) {
    let work = daily().max_attempts(1);
    let (service, debits) = dismissed(db, &work, End::Fails).await;
    service.wait(DAY * 30).await;
    debits.work(&service, &work, End::SucceedsWithoutSteps).await;
    service.fence.prune().await.unwrap();
    assert_names_both_ways(&service.admin.rerun(&lease(), None, KEY, "why").await.unwrap_err());
}

async fn a_dismissed_rerun_keeps_its_steps<D: Settable>(db: D) {
    let (service, debits, lease) = (Service::new(db).await, Debits::default(), &lease());
    let (admin, work) = (&service.admin, daily().max_attempts(1));
    for _ in 0..2 {
        debits.work(&service, &work, End::SucceedsWithoutSteps).await;
        service.wait(HOUR * 2).await;
    }
    admin.rerun(lease, None, KEY, "why").await.unwrap();
    for _ in 0..2 {
        debits.work(&service, &work, End::Fails).await;
        assert_eq!(debits.take(), [KEY]);
        assert_eq!(service.status(LEASE).await.0, Health::GivenUp);
        assert_eq!(admin.dismiss(lease, None, Some(KEY), "why").await.unwrap(), 1);
        assert_eq!((service.db.int(RECORDS).await, service.status(LEASE).await.0), (1, Health::Ok));
        assert_names_both_ways(&admin.rerun(lease, None, KEY, "why").await.unwrap_err());
        admin.rerun_afresh(lease, None, KEY, "why").await.unwrap();
    }
}

async fn a_dismissed_rerun_does_not_hide_one_that_failed_earlier<D: Settable>(db: D) {
    let (service, debits, lease) = (Service::new(db).await, Debits::default(), &lease());
    let (work, keys) = (daily().max_attempts(1), ["2027-03-20T02:00:00", "2027-03-21T02:00:00"]);
    for wait in [HOUR * 2, DAY, HOUR] {
        debits.work(&service, &work, End::SucceedsWithoutSteps).await;
        service.wait(wait).await;
    }
    for (key, end) in keys.into_iter().zip([End::FailsWithoutSteps, End::Fails]) {
        service.admin.rerun(lease, None, key, "why").await.unwrap();
        debits.work(&service, &work, end).await;
    }
    assert_eq!(service.admin.dismiss(lease, None, None, "why").await.unwrap(), 1);
    let report = service.admin.lease(lease).await.unwrap().unwrap();
    let given_up = Vec::from_iter(report.jobs.iter().map(|job| job.given_up.as_deref()));
    assert_eq!((report.health, given_up), (Health::GivenUp, vec![Some(keys[0])]));
}

async fn a_dismissed_period_whose_rerun_is_dismissed_is_ok<D: Settable>(db: D) {
    let (service, debits, lease) = (Service::new(db).await, Debits::default(), &lease());
    let (work, key) = (daily().max_attempts(1), "2027-03-20T02:00:00");
    debits.work(&service, &work, End::Fails).await;
    service.wait(HOUR * 2).await;
    for is_rerun in [false, true] {
        if is_rerun {
            service.admin.rerun_afresh(lease, None, key, "why").await.unwrap();
        }
        debits.work(&service, &work, End::Fails).await;
        assert_eq!(service.status(LEASE).await.0, Health::GivenUp);
        assert_eq!(service.admin.dismiss(lease, None, None, "why").await.unwrap(), 1);
        assert_eq!(service.status(LEASE).await.0, Health::Ok);
    }
}

async fn dismissing_a_rerun_deletes_its_pending_requests<D: Settable>(db: D) {
    let (service, debits, lease) = (Service::new(db).await, Debits::default(), &lease());
    let (work, key) = (daily().max_attempts(1), "2027-03-20T02:00:00");
    for _ in 0..2 {
        debits.work(&service, &work, End::SucceedsWithoutSteps).await;
        service.wait(HOUR * 2).await;
    }
    let rerun = async || service.admin.rerun(lease, None, key, "why").await.unwrap();
    let afresh = async || service.admin.rerun_afresh(lease, None, key, "why").await.unwrap();
    let dismiss = async || service.admin.dismiss(lease, None, Some(key), "why").await.unwrap();
    rerun().await;
    debits.work(&service, &work, End::Fails).await;
    rerun().await;
    assert_eq!(dismiss().await, 1);
    debits.work(&service, &work, End::Succeeds).await;
    assert_eq!(debits.take(), [key]);

    // A request that waits for its retry must not stand in for a new one.
    let work = daily().backoff(HOUR, HOUR);
    afresh().await;
    debits.work(&service, &work, End::Fails).await;
    service.wait(HOUR * 2).await;
    assert_eq!(dismiss().await, 1);
    afresh().await;
    debits.work(&service, &work, End::Succeeds).await;
    assert_eq!((debits.take().len(), service.db.int(RECORDS).await), (2, 0));
}
