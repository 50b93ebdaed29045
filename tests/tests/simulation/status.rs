//! Every job has a status that is true, with its cause.

use std::{
    future::{pending, ready},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use fence_runtime::{
    Work,
    admin::{Health, HistoryOutcome, StatusQuery},
};
use fence_tests::{app::eventually, conformance, jobs::job, log, parked::HOUR, stepper::within};
use tokio::sync::Notify;

use crate::{
    clock::Settable,
    service::{Bill, LEASE, Service, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_run_that_never_finishes_is_overdue,
    a_job_is_monitored_while_any_replica_lists_it,
    a_newer_plan_closes_the_one_that_it_replaces,
    a_replica_that_runs_a_job_clears_its_rejection,
    rejected_jobs_show_their_errors,
    a_required_tenant_that_was_never_valid_stays_rejected,
    the_history_changes_no_health,
    requests_leave_no_failure_behind,
    a_trigger_puts_a_late_job_back_on_track,
    a_run_that_exceeds_max_runtime_stores_that_cause,
}

mod on_a_server {
    use super::*;
    conformance! { on postgres, mysql, mariadb: a_late_plan_does_not_revive_a_tenant_that_has_left }
}

const DAY: Duration = Duration::from_hours(24);

fn hanging<D: Settable>(started: &Arc<Notify>, work: Work) -> Bill<D> {
    let started = started.clone();
    job(LEASE, move |_| {
        started.notify_one();
        Box::pin(pending())
    })
    .work(work)
}

async fn a_run_that_never_finishes_is_overdue<D: Settable>(db: D) {
    let (service, started) = (Service::new(db).await, Arc::new(Notify::new()));
    service.work(&daily()).await;
    // Each deploy interrupts the run before it.
    for (hours, is_bounded, cause) in
        [(2, true, ""), (1, false, "hung"), (0, true, "never finishing")]
    {
        service.wait(HOUR * hours).await;
        let job = || match hanging::<D>(&started, daily()) {
            job if is_bounded => job.max_runtime(DAY * 9),
            job => job,
        };
        let mut replica = service.scheduler().job(job).stepped();
        tokio::select! {
            () = replica.step() => panic!("it has not started"),
            () = started.notified() => {}
        }
        let (health, found) = service.status(LEASE).await;
        assert_eq!(health, if hours == 0 { Health::Overdue } else { Health::Running }, "{found}");
        if hours > 0 {
            service.wait(HOUR * 6).await;
            let impatient = service.admin.with_hung_after(HOUR * 5).lease(&lease()).await;
            assert_eq!(impatient.unwrap().unwrap().health == Health::Overdue, !is_bounded);
            service.wait(HOUR * (if is_bounded { 0 } else { 7 })).await;
        }
        assert_eq!(service.status(LEASE).await.1.split(':').next(), Some(cause));
        drop(replica);
        service.fence.released().await;
        service.wait(HOUR * (if is_bounded { 0 } else { 7 })).await;
    }
    service.work(&daily()).await;
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

async fn a_job_is_monitored_while_any_replica_lists_it<D: Settable>(db: D) {
    log::capture();
    let (service, tenants) = (Service::new(db).await, Mutex::new(vec![LEASE, "b", "c"]));
    let list = || ready(anyhow::Ok(tenants.lock().unwrap().clone()));
    let mut a = service.scheduler().each(list, |it| service.job(it, daily())).stepped();
    let mut b = service.scheduler().job(|| service.job(LEASE, daily())).stepped();
    let names = async |query: StatusQuery| {
        Vec::from_iter(
            service.admin.status(&query).await.unwrap().leases.into_iter().map(|it| it.name),
        )
    };
    a.step().await;
    b.step().await;
    tenants.lock().unwrap().clear();
    a.step().await;
    assert_eq!(names(StatusQuery::new().retired()).await, ["b", LEASE, "c"]);
    assert!(log::here().iter().any(|it| it.message.starts_with("most jobs have left")));

    b.step().await;
    service.wait(DAY).await;
    service.fence.admin().pause_unknown_lease(&"c".parse().unwrap(), "why").await.unwrap();
    assert_eq!(names(StatusQuery::new().retired().health(Health::ALL)).await, ["c", "b"]);
    assert_eq!(names(StatusQuery::new().paused()).await, ["c"]);
    let counts = service.admin.counts(&StatusQuery::new()).await.unwrap();
    assert_eq!((counts.overdue, counts.with_retired_job, counts.with_pause), (1, 2, 1));
    assert!(service.status(LEASE).await.1.starts_with("not started"));
    assert!(service.status("b").await.1.starts_with("retired"));
}

async fn a_newer_plan_closes_the_one_that_it_replaces<D: Settable>(db: D) {
    let (service, started) = (Service::new(db).await, Arc::new(Notify::new()));
    let plan = |version: i64| Work::once(format!("plan:{version}")).max_attempts(1);
    service.fail(Some("wrong"));
    service.fence.run(service.job(LEASE, plan(1)).generation(1)).await.unwrap_err();
    assert_eq!(service.listed().await.len(), 1);
    let second = service.fence.start(hanging::<D>(&started, plan(2)).generation(2)).await.unwrap();
    service.fail(None);
    service.fence.run(service.job(LEASE, plan(3)).generation(3)).await.unwrap();
    within("plan 2 is cancelled", second).await.unwrap_err();
    service.fence.released().await;
    service.wait(DAY).await;
    assert_eq!((service.status(LEASE).await.0, service.listed().await.len()), (Health::Ok, 0));
}

async fn rejected_jobs_show_their_errors<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let tenants = Mutex::new(vec![("returns", "UTC"), ("leaves", "UTC"), ("stays", "UTC")]);
    let list = || ready(anyhow::Ok(tenants.lock().unwrap().clone()));
    let bill = |(lease, zone)| service.job(lease, Work::cron("0 2 * * *", zone).required(true));
    let replica = service.scheduler().each(list, bill);
    let replica = replica.job(|| service.job("shared", daily().name("a")));
    let replica = replica.job(|| service.job("shared", Work::cron("@hourly", "UTC").name("b")));
    let mut replica = replica.stepped();
    for list in [
        vec![("returns", "UTC"), ("leaves", "UTC"), ("stays", "UTC")],
        vec![("leaves", "UTC"), ("stays", "UTC")],
        vec![("returns", "Mars"), ("bad\n", "UTC"), ("stays", "UTC"), ("stays", "UTC")],
    ] {
        *tenants.lock().unwrap() = list;
        replica.step().await;
    }
    for (lease, part) in [
        ("returns", "Mars"),
        ("fence:invalid", "control character"),
        ("stays", "listed twice"),
        ("shared", "due at the same local time"),
    ] {
        let (health, cause) = service.status(lease).await;
        assert!(health == Health::Overdue && cause.starts_with("rejected"), "{lease}: {cause}");
        assert!(cause.contains(part), "{cause}");
    }
    assert!(service.status("leaves").await.1.starts_with("retired"));
    service.wait(DAY).await;
    assert_eq!(service.status("returns").await.0, Health::Overdue);

    *tenants.lock().unwrap() = vec![("returns", "UTC"), ("stays", "UTC")];
    replica.step().await;
    for lease in ["returns", "fence:invalid", "stays"] {
        assert_eq!(service.status(lease).await.0, Health::Ok, "{lease}");
    }
}

async fn the_history_changes_no_health<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let with_history = service.db.builder(service.pool.clone()).history(DAY).build().await.unwrap();
    for (key, error) in [("a", Some("down")), ("b", None), ("c", Some("down")), ("a", None)] {
        service.fail(error);
        service.wait(HOUR).await;
        for (fence, lease) in [(&service.fence, "without"), (&with_history, "with")] {
            _ = fence.run(service.job(lease, Work::once(key).required(false))).await;
            let expected = if error.is_some() { Health::Failing } else { Health::Ok };
            assert_eq!(service.status(lease).await.0, expected, "{key} {lease} history");
        }
    }
}

async fn requests_leave_no_failure_behind<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, daily().catch_up(1).backoff(DAY * 9, DAY * 9));
    service.work(&work).await;
    for error in [Some("down"), None] {
        service.fail(error);
        service.wait(DAY).await;
        service.work(&work).await;
    }
    assert_eq!(service.status(LEASE).await.0, Health::Failing);
    service.admin.rerun(&lease(), None, "2027-03-20", "repaired").await.unwrap();
    service.work(&work).await;
    let report = service.admin.lease(&lease()).await.unwrap().unwrap();
    assert_eq!(report.health, Health::Ok, "{report:#?}");

    let work = work.required(false);
    service.work(&work).await;
    service.fail(Some("down"));
    service.admin.trigger(&lease(), None, "an extra run").await.unwrap();
    service.work(&work).await;
    // As by a replica whose plan for that request was outdated.
    service.db.sql("UPDATE fenced_job_leases SET owner_token = 'late'").await;
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

async fn a_trigger_puts_a_late_job_back_on_track<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, daily().start_within(HOUR));
    service.work(&work).await;
    service.wait(DAY * 2).await;
    service.work(&work).await;
    assert_eq!(service.status(LEASE).await.0, Health::Overdue);
    service.admin.trigger(&lease(), None, "why").await.unwrap();
    service.work(&work).await;
    assert_eq!((service.billed().len(), service.status(LEASE).await.0), (1, Health::Ok));
}

async fn a_replica_that_runs_a_job_clears_its_rejection<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut valid = service.scheduler().job(|| service.job(LEASE, daily())).stepped();
    valid.step().await;
    service.work(&Work::cron("0 2 * * *", "Mars")).await;
    assert_eq!(service.status(LEASE).await.0, Health::Overdue);
    valid.step().await;
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

async fn a_late_plan_does_not_revive_a_tenant_that_has_left<D: Settable>(db: D) {
    log::capture();
    let (name, is_listed) = (log::lease("tenant"), AtomicBool::new(true));
    let fence = db.builder(db.pool_as("replica", 4)).build().await.unwrap();
    let list = || ready(anyhow::Ok(is_listed.load(SeqCst).then_some(&name)));
    let bill = |name: &String| -> Bill<D> { job(name, |_| Box::pin(pending())).work(daily()) };
    let replica = fence.scheduler().reload_interval(Duration::from_millis(20)).each(list, bill);
    let has = async |condition: &str| {
        let count = format!("SELECT count(*) FROM fenced_job_schedules WHERE {condition}");
        eventually(condition, async || db.int(count.clone()).await == 1).await;
    };
    let retirements =
        || log::about(&name).iter().filter(|it| it.message.contains("retired")).count();
    tokio::join!(replica.poll_interval(Duration::from_millis(20)).run(), async {
        has("state = 'active'").await;
        is_listed.store(false, SeqCst);
        has("state = 'left'").await;
        eventually("that is logged", async || retirements() > 0).await;
        let version = db.int("SELECT version FROM fenced_job_schedules").await;

        let mut lock = db.session("lock").await;
        lock.ok("BEGIN; SELECT 1 FROM fenced_job_schedules FOR UPDATE").await;
        is_listed.store(true, SeqCst);
        db.view().blocked_as("replica").await;
        let before = retirements();
        is_listed.store(false, SeqCst);
        eventually("it finds the job retired", async || retirements() > before).await;
        lock.ok("COMMIT").await;
        has(&format!("state = 'left' AND version <> {version}")).await;
        fence.shutdown(Duration::ZERO).await;
    });
}

async fn a_required_tenant_that_was_never_valid_stays_rejected<D: Settable>(db: D) {
    let (service, tenants) = (Service::new(db).await, Mutex::new(vec![(LEASE, 1), ("cache", 0)]));
    let list = || ready(anyhow::Ok(tenants.lock().unwrap().clone()));
    let bill = |(lease, count)| service.job(lease, Work::cron("0 2 * * *", "Mars").catch_up(count));
    let mut replica = service.scheduler().each(list, bill).stepped();
    replica.step().await;
    service.wait(DAY).await;
    tenants.lock().unwrap().clear();
    replica.step().await;
    assert_eq!(service.status("cache").await.0, Health::Ok);
    let (health, cause) = service.status(LEASE).await;
    assert_eq!(health, Health::Overdue);
    assert!(cause.contains("has left its list") && cause.contains("Mars"), "{cause}");

    service.admin.retire(&lease(), None, "billed by hand").await.unwrap();
    replica.step().await;
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

async fn a_run_that_exceeds_max_runtime_stores_that_cause<D: Settable>(db: D) {
    let (service, started) = (Service::new(db).await, Arc::new(Notify::new()));
    let fence = service.db.builder(service.pool.clone()).history(DAY).build().await.unwrap();
    // `max_runtime` is measured by the process's clock.
    let slow = hanging::<D>(&started, Work::once("pay").max_attempts(1)).ttl(DAY);
    let run = fence.run(slow.max_runtime(Duration::from_millis(300)));
    within("the run is stopped", run).await.unwrap_err();
    fence.released().await;

    let lease_row = service.admin.lease(&lease()).await.unwrap().unwrap().lease.unwrap();
    let work_row = service.admin.unfinished(&Default::default()).await.unwrap().work.remove(0);
    for outcome in [lease_row.outcome, work_row.last_error].map(Option::unwrap) {
        assert!(outcome.starts_with("lost: ") && outcome.contains("max_runtime"), "{outcome}");
    }
    let entries = service.admin.history(&Default::default()).await.unwrap().entries;
    let entry = entries.iter().find(|it| it.outcome == HistoryOutcome::Lost).unwrap();
    assert!(entry.detail.as_ref().is_some_and(|it| it.contains("max_runtime")), "{entry:?}");
}
