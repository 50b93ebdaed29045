//! Two services that get in each other's way on one lease fail `status --check`.

use std::{sync::Arc, time::Duration};

use fence_runtime::{
    Fence, Stepped, Work,
    admin::{Health, Selector, StatusQuery},
};
use fence_tests::{conformance, parked::HOUR, stepper::within};

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    two_live_names_are_a_conflict,
    a_rename_and_its_rollback_are_no_conflict,
    a_long_canary_is_a_conflict_unless_it_is_declared,
    two_services_under_run_due_are_a_conflict,
    a_service_that_always_comes_second_is_a_conflict,
    a_rollback_under_run_due_is_no_conflict,
    a_quick_rollback_is_no_conflict,
    a_declared_canary_with_a_new_tenant_is_no_conflict,
    replicas_that_reject_different_jobs_list_the_lost_periods,
    a_month_whose_key_is_done_is_listed,
    a_rerun_runs_a_month_whose_key_is_done,
    a_month_whose_key_is_failing_is_listed,
    dismissing_a_key_keeps_its_conflict_listed,
    taken_keys_are_found_in_a_backlog,
    taken_keys_in_a_range_are_listed_when_it_is_split,
    a_key_that_another_zone_takes_first_is_listed,
}

const MINUTE: Duration = Duration::from_secs(60);

fn named(name: &str) -> Work {
    daily().name(name).required(true)
}

fn monthly() -> Work {
    Work::cron("0 2 21 * *", "UTC").name("month").required(true)
}

/// A process with a fence of its own.
struct Process<'s, D: Settable> {
    fence: Fence<D::Db>,
    scheduler: Stepped<'s>,
}

async fn fence<D: Settable>(service: &Service<D>) -> Fence<D::Db> {
    service.db.builder(service.pool.clone()).default_ttl(DAY).build().await.unwrap()
}

async fn start<'s, D: Settable>(service: &'s Service<D>, works: &[Work]) -> Process<'s, D> {
    let fence = fence(service).await;
    let mut scheduler = fence.scheduler().concurrency(1).reload_interval(Duration::ZERO);
    for work in works {
        let work = work.clone();
        scheduler = scheduler.job(move || service.job(LEASE, work.clone()));
    }
    let mut process = Process { fence, scheduler: scheduler.stepped() };
    work(service, Duration::ZERO, &mut [&mut process]).await;
    process
}

/// After this time, each process does what is due, and reports its names.
async fn work<D: Settable>(service: &Service<D>, after: Duration, all: &mut [&mut Process<'_, D>]) {
    service.wait(after).await;
    for _ in 0..2 {
        service.wait(Duration::from_secs(1)).await;
        for process in all.iter_mut() {
            within("a process works", process.scheduler.step()).await;
            process.fence.released().await;
        }
    }
}

async fn run_due<D: Settable>(service: &Service<D>, after: Duration, work: Work) -> u64 {
    service.wait(after).await;
    let scheduler = fence(service).await.scheduler().job(|| service.job(LEASE, work.clone()));
    scheduler.run_due().await.unwrap().missed
}

/// What `fence status --check` decides. `fence jobs` must agree.
async fn is_green<D: Settable>(service: &Service<D>) -> bool {
    let counts = service.admin.counts(&StatusQuery::new()).await.unwrap();
    let is_green = counts.given_up + counts.overdue == 0;
    let jobs = service.admin.jobs(&Selector::all()).await.unwrap().jobs;
    assert_eq!(jobs.iter().all(|job| job.health > Health::Overdue), is_green, "{jobs:?}");
    is_green
}

async fn two_live_names_are_a_conflict<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut bill = start(&service, &[named("bill")]).await;
    // One required job is enough.
    let mut export = start(&service, &[daily().name("export")]).await;
    work(&service, Duration::ZERO, &mut [&mut bill, &mut export]).await;
    work(&service, MINUTE * 4, &mut [&mut bill, &mut export]).await;
    assert!(is_green(&service).await);

    work(&service, HOUR * 2, &mut [&mut bill, &mut export]).await;
    assert!(!is_green(&service).await);
    let (health, cause) = service.status(LEASE).await;
    assert_eq!(health, Health::Overdue);
    for part in ["conflict", "`bill`", "`export`", "`renamed_from`", "another lease", "`starts`"] {
        assert!(cause.contains(part), "{cause}");
    }
    // It stops nothing, and clears itself.
    assert_eq!(service.billed().len(), 1);
    work(&service, MINUTE, &mut [&mut bill]).await;
    assert!(is_green(&service).await);
}

async fn a_rename_and_its_rollback_are_no_conflict<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut running = start(&service, &[named("bill")]).await;
    for name in ["charge", "bill", "charge"] {
        let mut next = start(&service, &[named(name)]).await;
        work(&service, MINUTE * 4, &mut [&mut running, &mut next]).await;
        assert!(is_green(&service).await);
        running = next;
        work(&service, DAY, &mut [&mut running]).await;
        assert!(is_green(&service).await);
    }
    assert_eq!(service.billed().len(), 3);
}

async fn a_long_canary_is_a_conflict_unless_it_is_declared<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut old = start(&service, &[named("bill")]).await;
    let mut canary = start(&service, &[named("charge")]).await;
    work(&service, Duration::ZERO, &mut [&mut old]).await;
    // No period is due yet.
    work(&service, MINUTE * 6, &mut [&mut old, &mut canary]).await;
    assert!(!is_green(&service).await);
    let mut canary = start(&service, &[named("charge").renamed_from("bill")]).await;
    work(&service, DAY, &mut [&mut old, &mut canary]).await;
    assert!(is_green(&service).await);
}

async fn two_services_under_run_due_are_a_conflict<D: Settable>(db: D) {
    let service = Service::new(db).await;
    for _ in 0..3 {
        run_due(&service, MINUTE * 10, named("bill")).await;
        run_due(&service, MINUTE * 10, named("export")).await;
    }
    assert!(!is_green(&service).await);
    let export = Selector::all().job("export");
    assert_eq!(service.admin.dismiss_conflicts(&export, "it has moved").await.unwrap(), 1);
    assert!(is_green(&service).await);

    // Without a dismissal, it ends after three occurrences.
    for name in ["bill", "export", "bill", "export"] {
        run_due(&service, MINUTE * 10, named(name)).await;
    }
    assert!(!is_green(&service).await);
    for _ in 0..3 {
        run_due(&service, DAY, named("export")).await;
    }
    assert!(is_green(&service).await);
}

/// Both are called at the same time, and `bill` is still running when `export` is planned.
async fn a_service_that_always_comes_second_is_a_conflict<D: Settable>(db: D) {
    for is_declared in [false, true] {
        let service = Arc::new(Service::new(db.another().await).await);
        let bill = if is_declared { named("bill").renamed_from("export") } else { named("bill") };
        for work in [named("export"), bill.clone()] {
            run_due(&service, Duration::ZERO, work).await;
        }
        for _ in 0..3 {
            service.wait(DAY).await;
            let second = service.clone();
            let slow = fence_tests::jobs::job(LEASE, move |_| {
                let second = second.clone();
                Box::pin(async move {
                    run_due(&second, Duration::ZERO, named("export")).await;
                    anyhow::Ok(())
                })
            });
            fence(&service).await.run(slow.work(bill.clone())).await.unwrap();
        }
        assert_eq!((service.billed().len(), is_green(&service).await), (0, is_declared));
    }
}

/// `bill` returns before its last report has expired.
async fn a_quick_rollback_is_no_conflict<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut old = start(&service, &[named("bill")]).await;
    let mut new = start(&service, &[named("charge")]).await;
    work(&service, Duration::ZERO, &mut [&mut old, &mut new]).await;
    service.db.sql("UPDATE fenced_job_live_names SET expires_at = expires_at + 3600000000").await;
    work(&service, MINUTE * 20, &mut [&mut new]).await;
    let mut old = start(&service, &[named("bill")]).await;
    work(&service, Duration::ZERO, &mut [&mut old, &mut new]).await;
    assert!(is_green(&service).await);
}

/// The canary binds both names, and the old replica then takes the row.
async fn a_declared_canary_with_a_new_tenant_is_no_conflict<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut canary = start(&service, &[named("charge").renamed_from("bill")]).await;
    let mut old = start(&service, &[named("bill")]).await;
    for after in [Duration::ZERO, MINUTE * 6] {
        work(&service, after, &mut [&mut old, &mut canary]).await;
    }
    assert!(is_green(&service).await);
}

async fn a_rollback_under_run_due_is_no_conflict<D: Settable>(db: D) {
    let service = Service::new(db).await;
    for name in ["bill", "charge", "charge", "bill", "bill", "charge", "charge"] {
        run_due(&service, HOUR, named(name)).await;
        assert!(is_green(&service).await);
    }
}

async fn replicas_that_reject_different_jobs_list_the_lost_periods<D: Settable>(db: D) {
    let service = Service::new(db).await;
    // A process rejects the job that it plans second.
    let mut all = Vec::new();
    for names in [["bill", "export"], ["export", "bill"]] {
        let fence = fence(&service).await;
        for name in names {
            let _ = fence.run(service.job(LEASE, named(name))).await;
        }
        all.push((fence, names[0]));
    }
    // The second process has bound its first job before it knew the other.
    service.db.sql("DELETE FROM fenced_job_names; DELETE FROM fenced_job_schedules").await;
    for after in [Duration::ZERO, DAY] {
        service.wait(after).await;
        for (fence, name) in &all {
            let scheduler = fence.scheduler().job(|| service.job(LEASE, named("bill")));
            let scheduler = scheduler.job(|| service.job(LEASE, named("export")));
            assert_eq!(scheduler.run_due().await.unwrap().rejected, 1, "{name}");
        }
    }
    assert_eq!(service.billed().len(), 1);
    let listed = service.listed().await;
    assert!(listed[0].starts_with("03-19 02:00..03-20 02:00 conflict x1 0"), "{listed:?}");
    assert!(!is_green(&service).await);
}

/// The daily job has run up to 03-20, and both jobs are due.
async fn coinciding<D: Settable>(db: D, month: Work) -> Service<D> {
    let service = Service::new(db).await;
    run_due(&service, Duration::ZERO, month).await;
    for after in [Duration::ZERO, HOUR * 2] {
        run_due(&service, after, named("day").catch_up(9)).await;
    }
    service.wait(DAY).await;
    assert_eq!(service.billed().len(), 1);
    service
}

/// The only unfinished work of the monthly job is this conflict, and only a dismissal closes it.
async fn assert_conflict<D: Settable>(service: &Service<D>, month: Work, period: &str) {
    let of_month = Selector::all().job("month").key_prefix("2027-03-21T02:00:00/");
    let listed = service.listed().await;
    let expected = format!("{period} conflict x1 0 skipped: another job on this lease");
    assert_eq!(listed.iter().filter(|it| it.starts_with(&expected)).count(), 1, "{listed:?}");
    assert!(!is_green(service).await);
    assert_eq!(service.admin.unfinished(&of_month.clone().into()).await.unwrap().work.len(), 1);

    assert_eq!(service.admin.retry(&of_month, "why", |_| ()).await.unwrap().requested, 0);
    service.admin.retire(&lease(), Some("month"), "why").await.unwrap();
    service.billed();
    run_due(service, MINUTE, month.clone()).await;
    assert_eq!((service.billed().len(), service.listed().await), (0, listed));

    let dismissed = service.admin.dismiss(&lease(), Some("month"), Some("2027-03-21"), "why").await;
    assert_eq!(dismissed.unwrap(), 1);
    run_due(service, MINUTE, month).await;
    assert_eq!(service.admin.unfinished(&of_month.into()).await.unwrap().total, 0);
}

async fn a_month_whose_key_is_done_is_listed<D: Settable>(db: D) {
    let service = coinciding(db, monthly()).await;
    run_due(&service, MINUTE, named("day")).await;
    assert_eq!(run_due(&service, MINUTE, monthly()).await, 1);
    assert_conflict(&service, monthly(), "02-21 02:00..03-21 02:00").await;
    assert!(is_green(&service).await);
}

async fn a_rerun_runs_a_month_whose_key_is_done<D: Settable>(db: D) {
    let service = coinciding(db, monthly()).await;
    run_due(&service, MINUTE, named("day")).await;
    run_due(&service, MINUTE, monthly()).await;
    assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00"]);
    let admin = &service.admin;
    let day = admin.occurrence(&lease(), Some("day"), "2027-03-21").await.unwrap();
    let month = admin.occurrence(&lease(), Some("month"), "2027-03-21").await.unwrap();
    assert_eq!((day.has_succeeded, month.has_succeeded), (true, false));
    assert!(month.last_outcome.contains("another job"), "{month:?}");

    let listed = admin.unfinished(&Selector::all().into()).await.unwrap().work.remove(0);
    let error = admin.rerun(&lease(), Some("month"), &listed.work_key, "why").await.unwrap_err();
    assert!(error.to_string().contains("the key up to its slash"), "{error}");
    admin.rerun(&lease(), Some("month"), &month.work_key, "why").await.unwrap();
    run_due(&service, MINUTE, monthly()).await;
    assert_eq!(service.billed(), ["02-21 02:00..03-21 02:00"]);
}

async fn a_month_whose_key_is_failing_is_listed<D: Settable>(db: D) {
    let service = coinciding(db, monthly()).await;
    service.fail(Some("down"));
    run_due(&service, MINUTE, named("day")).await;
    service.fail(None);
    assert_eq!(run_due(&service, Duration::ZERO, monthly()).await, 1);
    // Neither may start the other job's work.
    service.admin.rerun(&lease(), Some("month"), "2027-03-21", "why").await.unwrap_err();
    service.admin.trigger(&lease(), Some("month"), "why").await.unwrap_err();
    run_due(&service, MINUTE, named("day")).await;
    assert_conflict(&service, monthly(), "02-21 02:00..03-21 02:00").await;
}

async fn dismissing_a_key_keeps_its_conflict_listed<D: Settable>(db: D) {
    let service = coinciding(db, monthly()).await;
    service.fail(Some("down"));
    run_due(&service, MINUTE, named("day").max_attempts(1)).await;
    run_due(&service, MINUTE, monthly()).await;
    assert_eq!(service.listed().await.len(), 2);
    let dismissed = service.admin.dismiss(&lease(), None, Some("2027-03-21T02:00:00"), "why").await;
    assert_eq!(dismissed.unwrap(), 1);
    assert_conflict(&service, monthly(), "02-21 02:00..03-21 02:00").await;
}

/// The daily job loses a key that is not its latest, whether it catches up on that or misses it.
async fn taken_keys_are_found_in_a_backlog<D: Settable>(db: D) {
    for (catch_up, error) in [(9, None), (9, Some("down")), (0, None), (0, Some("down"))] {
        let service = coinciding(db.another().await, monthly()).await;
        service.fail(error);
        run_due(&service, MINUTE, monthly()).await;
        service.fail(None);
        run_due(&service, DAY * 2, named("day").catch_up(catch_up)).await;
        let mut listed = service.listed().await;
        listed.retain(|it| it.contains("conflict"));
        assert_eq!(listed.len(), 1, "{catch_up} {error:?}");
        assert!(listed[0].starts_with("03-20 02:00..03-21 02:00"), "{listed:?}");
    }
}

/// The daily job has missed 150 days. The monthly one gives up 03-21, and completes the rest.
async fn taken_keys_in_a_range_are_listed_when_it_is_split<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let month = || monthly().catch_up(9).max_attempts(1);
    run_due(&service, Duration::ZERO, named("day")).await;
    run_due(&service, Duration::ZERO, month()).await;
    run_due(&service, DAY * 150, named("day")).await;
    service.fail(Some("down"));
    let first = fence(&service).await;
    first.run(service.job(LEASE, month())).await.unwrap_err();
    first.released().await;
    service.fail(None);
    run_due(&service, MINUTE, month()).await;
    service.billed();

    // What is left of the range after this day would start with the monthly job's row.
    service.admin.rerun(&lease(), Some("day"), "2027-03-20", "why").await.unwrap();
    run_due(&service, MINUTE, named("day")).await;
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00"]);
    let listed = service.listed().await;
    let conflicts = listed.iter().filter_map(|it| Some(it.split_once(" conflict x1")?.0));
    let expected = (3..=7).map(|month| format!("0{month}-20 02:00..0{month}-21 02:00"));
    assert_eq!(Vec::from_iter(conflicts), Vec::from_iter(expected));
}

/// 02:00 comes earlier in UTC than in New York, so the daily job always comes first.
async fn a_key_that_another_zone_takes_first_is_listed<D: Settable>(db: D) {
    let month = Work::cron("0 2 21 * *", "America/New_York").name("month").required(true);
    let service = coinciding(db, month.clone()).await;
    run_due(&service, MINUTE, named("day")).await;
    run_due(&service, HOUR * 5, month.clone()).await;
    assert_conflict(&service, month, "03-21 06:00..03-21 06:00").await;
}
