//! A job that is turned off by `enabled`. The service starts at 00:30 on 03-20.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use fence_runtime::{
    Backend, FenceCtx, RunError, Work,
    admin::{Health, Obstacle, Selector, StatusQuery},
    fenced_job,
};
use fence_tests::{conformance, jobs::token_of, parked::HOUR};

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, WORK_ROWS, bill, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_shows_as_disabled_and_owes_nothing_for_that_time,
    a_job_that_was_never_enabled_is_visible,
    work_that_was_due_stays_listed,
    replicas_that_disagree_lose_no_period,
    a_removed_job_can_still_be_retired,
}

mod logic {
    use super::*;

    conformance! { on sqlite:
        a_replica_that_the_deploy_ends_does_not_leave_it_enabled,
        the_value_can_change_while_the_scheduler_runs,
        a_continuous_job_is_not_overdue,
        a_period_that_the_deploy_has_interrupted_runs_later,
        run_skips_it_and_cancels_no_holder,
        calls_of_run_due_that_disagree_lose_no_period,
        a_disabled_item_runs_once_it_is_enabled,
    }
}

const MINUTE: Duration = Duration::from_mins(1);

fn billing(is_enabled: bool) -> Work {
    daily().name("bill").required(true).catch_up(9).delay(Duration::ZERO).enabled(is_enabled)
}

/// At 02:30, it has billed up to 02:00.
async fn billed_once<D: Settable>(db: D) -> Service<D> {
    let mut service = Service::new(db).await;
    for after in [Duration::ZERO, HOUR * 2] {
        service.deploy(after, &billing(true)).await;
    }
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00"]);
    service
}

async fn is_quietly_disabled<D: Settable>(service: &Service<D>) -> bool {
    let summary = service.summary().await;
    service.admin.check().await.unwrap().is_ok() && summary.is_disabled() && summary.retired == 0
}

async fn it_shows_as_disabled_and_owes_nothing_for_that_time<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.deploy(HOUR, &billing(false)).await;
    for _ in 0..3 {
        assert!(is_quietly_disabled(&service).await);
        service.deploy(DAY, &billing(false)).await;
    }
    let job = service.admin.lease(&lease()).await.unwrap().unwrap().jobs.remove(0);
    assert_eq!((job.disabled, job.retired, job.next_run), (true, false, None));
    assert_eq!(job.obstacle, Some(Obstacle::Disabled));
    assert!(job.cause.unwrap().starts_with("disabled"));
    let counts = service.admin.counts(&StatusQuery::new()).await.unwrap();
    assert_eq!((counts.with_disabled_job, counts.with_retired_job), (1, 0));
    let refused = service.admin.trigger(&lease(), None, "why").await.unwrap_err();
    assert!(refused.to_string().contains("is disabled"), "{refused}");

    service.deploy(HOUR, &billing(true)).await;
    assert_eq!((service.billed().len(), service.summary().await.disabled), (0, 0));
    service.deploy(DAY, &billing(true)).await;
    assert_eq!(service.billed(), ["03-23 02:00..03-24 02:00"]);
    assert_eq!(service.listed().await, [""; 0]);
}

async fn a_job_that_was_never_enabled_is_visible<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.work(&billing(false)).await;
    service.wait(DAY * 3).await;
    assert!(is_quietly_disabled(&service).await);
    for after in [Duration::ZERO, HOUR * 2] {
        service.deploy(after, &billing(true)).await;
    }
    assert_eq!(service.billed(), ["03-22 02:00..03-23 02:00"]);
}

async fn work_that_was_due_stays_listed<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.fail(Some("the bank is closed"));
    service.deploy(DAY, &billing(true)).await;
    service.fail(None);
    // The next period passes while no replica is running.
    service.deploy(DAY, &billing(false)).await;
    service.deploy(DAY * 2, &billing(false)).await;
    assert_eq!((service.listed().await.len(), service.billed().len()), (2, 0));
    assert!(!service.admin.check().await.unwrap().is_ok());
    let retried = service.admin.retry(&bill(), "why", |_| ()).await.unwrap();
    assert_eq!(retried.obstacles.get(&Obstacle::Disabled), Some(&2));

    service.deploy(HOUR, &billing(true)).await;
    let mut billed = service.billed();
    billed.sort();
    assert_eq!(billed, ["03-20 02:00..03-21 02:00", "03-21 02:00..03-22 02:00"]);
    assert!(service.admin.check().await.unwrap().is_ok());
}

async fn replicas_that_disagree_lose_no_period<D: Settable>(db: D) {
    let service = &billed_once(db).await;
    let replica = |on| service.scheduler().job(move || service.job(LEASE, billing(on))).stepped();
    let (mut enabled, mut disabled) = (replica(true), replica(false));
    enabled.step().await;
    for round in 0..20 {
        service.wait(HOUR * 4).await;
        disabled.step().await;
        enabled.step().await;
        service.fence.released().await;
        assert!(service.admin.check().await.unwrap().is_ok());
        assert_eq!(service.summary().await.disabled, 0, "{round}");
    }
    assert_eq!(service.billed().len(), 3);
    assert_eq!(service.listed().await, [""; 0]);

    // The enabled replica goes.
    service.wait(DAY).await;
    disabled.step().await;
    assert!(is_quietly_disabled(service).await);
}

async fn a_removed_job_can_still_be_retired<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.deploy(HOUR, &billing(false)).await;
    assert_eq!(service.retire_name("bill").await, 1);
    assert!(service.summary().await.is_retired());
    service.deploy(HOUR, &billing(false)).await;
    service.admin.retire(&lease(), None, "it was removed").await.unwrap();
    assert!(service.summary().await.is_retired());
}

async fn a_replica_that_the_deploy_ends_does_not_leave_it_enabled<D: Settable>(db: D) {
    let service = &billed_once(db).await;
    let replica = |on| service.scheduler().job(move || service.job(LEASE, billing(on))).stepped();
    let (mut old, mut new) = (replica(true), replica(false));
    let mut seen = Vec::new();
    for (minutes, is_new) in [(1, false), (1, true), (1, false), (1, true), (10, true)] {
        service.wait(MINUTE * minutes).await;
        if is_new { &mut new } else { &mut old }.step().await;
        seen.push(service.summary().await.disabled);
    }
    assert_eq!(seen, [0, 1, 0, 0, 1]);
}

async fn the_value_can_change_while_the_scheduler_runs<D: Settable>(db: D) {
    let service = &billed_once(db).await;
    let is_on = &AtomicBool::new(true);
    let job = move || service.job(LEASE, billing(is_on.load(SeqCst)));
    let mut replica = service.scheduler().job(job).stepped();
    for (value, after) in [(true, HOUR), (false, HOUR), (false, DAY * 2), (true, HOUR), (true, DAY)]
    {
        is_on.store(value, SeqCst);
        service.wait(after).await;
        replica.step().await;
        service.fence.released().await;
        assert_eq!(service.summary().await.is_disabled(), !value);
    }
    assert_eq!(service.billed(), ["03-22 02:00..03-23 02:00"]);
}

async fn a_period_that_the_deploy_has_interrupted_runs_later<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.wait(DAY).await;
    service.restart().await;
    let fence = service.fence.clone();
    let interrupted = fence_tests::jobs::job(LEASE, move |ctx| {
        Box::pin(async move {
            tokio::spawn(async move { fence.shutdown(HOUR).await });
            ctx.stopping().await;
            anyhow::Ok(())
        })
    });
    let error = service.fence.run(interrupted.work(billing(true))).await.unwrap_err();
    assert!(error.to_string().contains("had seen a shutdown"), "{error}");
    service.fence.released().await;

    for is_enabled in [false, true] {
        service.deploy(MINUTE, &billing(is_enabled)).await;
    }
    assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00"]);
}

async fn a_continuous_job_is_not_overdue<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let step = async |is_enabled| {
        let job = || service.job(LEASE, Work::unnamed().name("bill").enabled(is_enabled));
        service.wait(MINUTE).await;
        service.scheduler().continuous(job).stepped().step().await;
        service.fence.released().await;
        service.db.fence_token(LEASE).await
    };
    let token = step(true).await;
    assert_eq!(step(false).await, token);
    service.wait(DAY).await;
    assert!(is_quietly_disabled(&service).await);
    assert_eq!(service.summary().await.next_run, None);
    assert_eq!(step(true).await, token + 1);
    assert_eq!(service.summary().await.disabled, 0);
}

#[fenced_job(lease = "plan", once = "{version}", generation = version, enabled = is_on)]
async fn plan<DB: Backend>(_: &FenceCtx<DB>, version: i64, is_on: bool) -> anyhow::Result<()> {
    Ok(())
}

async fn run_skips_it_and_cancels_no_holder<D: Settable>(db: D) {
    let service = billed_once(db).await;
    let skipped = service.fence.run(plan(2, false)).await.unwrap_err();
    assert!(matches!(&skipped, RunError::NotDue(it) if it.is_disabled), "{skipped}");
    assert!(skipped.is_skipped() && skipped.to_string().contains("`enabled`"), "{skipped}");
    service.fence.run(plan(1, true)).await.unwrap();
    let plain = token_of("plain").work(Work::unnamed().enabled(false));
    assert!(service.fence.run(plain).await.unwrap_err().is_skipped());

    // A platform calls `run` for the next occurrence.
    service.wait(DAY).await;
    assert!(service.fence.run(service.job(LEASE, billing(false))).await.unwrap_err().is_skipped());
    service.wait(DAY * 2).await;
    assert!(is_quietly_disabled(&service).await);
    assert_eq!(service.db.int(WORK_ROWS).await, 0);
}

async fn calls_of_run_due_that_disagree_lose_no_period<D: Settable>(db: D) {
    let service = billed_once(db).await;
    for _ in 0..6 {
        for is_enabled in [false, true] {
            service.wait(HOUR * 4).await;
            let job = || service.job(LEASE, billing(is_enabled));
            service.scheduler().job(job).run_due().await.unwrap();
        }
    }
    assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00", "03-21 02:00..03-22 02:00"]);
}

async fn a_disabled_item_runs_once_it_is_enabled<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let is_on = &AtomicBool::new(false);
    let mut replica = service.scheduler().job(|| plan(1, is_on.load(SeqCst))).stepped();
    for (value, done) in [(false, 0), (true, 1)] {
        is_on.store(value, SeqCst);
        service.wait(MINUTE).await;
        replica.step().await;
        assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_done").await, done);
    }
    assert_eq!(service.admin.jobs(&Selector::all()).await.unwrap().jobs[0].health, Health::Ok);
}
