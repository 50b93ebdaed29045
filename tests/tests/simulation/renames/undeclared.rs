//! A new job is rejected beside a required job that its process lacks, because it may be that job
//! under a new name.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use fence_runtime::{ErrorKind, RunError, Work, admin::Health};
use fence_tests::{app::eventually, conformance, log, parked::HOUR};
use tracing::Level;

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_is_rejected_until_it_has_renamed_from,
    it_is_rejected_until_it_has_a_name,
    run_rejects_it_too,
    only_the_tenants_of_the_old_job_reject_it,
    the_old_release_keeps_running_during_the_deploy,
    renamed_from_also_ends_the_rejection_of_the_old_name,
    a_new_job_starts_beside_a_rename,
    a_new_job_does_not_take_the_periods_of_a_declared_rename,
    a_new_job_starts_beside_a_missing_sweep,
}

mod logic {
    use super::*;

    conformance! { on sqlite:
        a_new_tenant_of_two_lists_is_not_rejected,
        a_new_job_owes_the_periods_in_which_a_list_failed,
        a_new_job_starts_beside_an_invalid_one,
    }
}

/// The path of a job's function, and its options.
type Function = (&'static str, Work);

fn daily_at(hour: u32) -> Work {
    Work::cron(format!("0 {hour} * * *"), "UTC").catch_up(9)
}

fn old() -> Function {
    ("bill_daily", daily_at(2))
}

fn new() -> Function {
    ("bill_later", daily_at(15))
}

impl<D: Settable> Service<D> {
    fn function(&self, lease: &str, (path, work): &Function) -> Bill<D> {
        self.job(lease, work.clone()).path(path)
    }

    /// After some hours, a new process with these jobs on each lease does all that is due.
    async fn release(&mut self, hours: u32, leases: &[&str], functions: &[Function]) {
        self.wait(HOUR * hours).await;
        self.restart().await;
        let service = &*self;
        let mut scheduler = service.scheduler();
        for function in functions {
            let list = async || anyhow::Ok(leases.to_vec());
            scheduler = scheduler.each(list, move |lease| service.function(lease, function));
        }
        let mut replica = scheduler.stepped();
        for _ in 0..3 {
            service.wait(HOUR / 3600).await;
            replica.step().await;
            service.fence.released().await;
        }
    }
}

/// At 02:30 on 03-20, the old job has billed up to 02:00.
async fn billed_once<D: Settable>(db: D) -> Service<D> {
    log::capture();
    let mut service = Service::new(db).await;
    for hours in [0, 2] {
        service.release(hours, &[LEASE], &[old()]).await;
    }
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00"]);
    service
}

/// The service after a release with the new job has been running for 13 hours.
async fn rejected<D: Settable>(db: D) -> Service<D> {
    let mut service = billed_once(db).await;
    for hours in [0, 13] {
        service.release(hours, &[LEASE], &[new()]).await;
    }
    assert_eq!(service.billed(), [""; 0]);
    let (health, cause) = service.status(LEASE).await;
    assert_eq!(health, Health::Overdue);
    for part in ["rejected", r#"`renamed_from = "bill_daily"`"#, r#"`name = "bill_later"`"#] {
        assert!(cause.contains(part), "{cause}");
    }
    service
}

fn errors() -> Vec<String> {
    log::here().into_iter().filter(|it| it.level == Level::ERROR).map(|it| it.message).collect()
}

async fn it_is_rejected_until_it_has_renamed_from<D: Settable>(db: D) {
    let mut service = rejected(db).await;
    service.release(0, &[LEASE], &[("bill_later", daily_at(15).renamed_from("a typo"))]).await;
    assert_eq!(service.billed(), [""; 0]);
    let declared = [("bill_later", daily_at(15).renamed_from("bill_daily"))];
    for hours in [0, 24] {
        service.release(hours, &[LEASE], &declared).await;
    }
    assert_eq!(service.billed().concat().matches("03-20 02:00..").count(), 1);
    assert_eq!(service.names().await, ["bill_later"]);
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

async fn it_is_rejected_until_it_has_a_name<D: Settable>(db: D) {
    let mut service = rejected(db).await;
    for hours in [0, 24] {
        service.release(hours, &[LEASE], &[("bill_later", daily_at(15).name("bill_later"))]).await;
    }
    assert_eq!(service.billed().last().unwrap(), "03-20 15:00..03-21 15:00");
    assert_eq!(service.names().await, ["bill_daily", "bill_later"]);
}

async fn run_rejects_it_too<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.restart().await;
    let weekly = ("bill_weekly", Work::every(DAY * 7, std::time::Duration::ZERO).required(true));
    let result = service.fence.run(service.function(LEASE, &weekly)).await;
    let Err(RunError::Fence(error)) = result else { panic!("{result:?}") };
    assert!(error.kind() == ErrorKind::Config && error.to_string().contains("`renamed_from"));
}

async fn only_the_tenants_of_the_old_job_reject_it<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    for hours in [0, 13] {
        service.release(hours, &["newer", LEASE, "newest"], &[new()]).await;
    }
    assert_eq!(service.billed().len(), 2);
    assert!(service.status(LEASE).await.1.starts_with("rejected"));
}

async fn the_old_release_keeps_running_during_the_deploy<D: Settable>(db: D) {
    let mut service = rejected(db).await;
    for (hours, function) in [(0, old()), (11, new()), (0, old())] {
        service.release(hours, &[LEASE], &[function]).await;
    }
    assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00"]);
}

/// The tenant has signed up during the deploy, and the new release has found it first.
async fn renamed_from_also_ends_the_rejection_of_the_old_name<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    for (hours, function) in [(0, new()), (15, new()), (0, old())] {
        service.release(hours, &[LEASE], &[function]).await;
    }
    assert!(service.status(LEASE).await.1.starts_with("rejected"));

    let declared = ("bill_later", daily_at(15).renamed_from("bill_daily"));
    service.release(24, &[LEASE], &[declared]).await;
    assert_eq!(service.billed(), ["03-19 15:00..03-20 15:00", "03-20 15:00..03-21 15:00"]);
    assert_eq!(service.names().await, ["bill_later"]);
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

async fn a_new_job_starts_beside_a_rename<D: Settable>(db: D) {
    let declared = ("charge", daily_at(3).renamed_from("bill_daily"));
    for neighbor in [old(), declared, ("charge", daily_at(2))] {
        let mut service = billed_once(db.another().await).await;
        let name = neighbor.0;
        service.release(0, &[LEASE], &[("report", daily_at(15)), neighbor]).await;
        assert_eq!(service.names().await, [name, "report"]);
        // A replica of the old release is still running.
        service.release(24, &[LEASE], &[old()]).await;
        assert_eq!((service.billed().len(), errors()), (1, vec![]));
    }
}

/// Each of them could continue the old job. The declaration decides, and then the order.
async fn a_new_job_does_not_take_the_periods_of_a_declared_rename<D: Settable>(db: D) {
    let charge = ("charge", daily_at(15).renamed_from("bill_daily"));
    let same_time = ("report", daily_at(2));
    let same_claim = ("report", daily_at(9).renamed_from("bill_daily"));
    for functions in [[same_time, charge.clone()], [charge, same_claim]] {
        for _ in 0..4 {
            let mut service = billed_once(db.another().await).await;
            service.release(0, &[LEASE], &functions).await;
            let owner = "SELECT job FROM fenced_job_schedules WHERE schedule_id = 1";
            assert_eq!(service.db.text(owner).await.unwrap(), "charge");
            assert_eq!(service.names().await, ["charge", "report"]);
        }
    }
}

async fn a_new_job_starts_beside_a_missing_sweep<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    let sweep = ("sweep", Work::cron("0 2 * * *", "UTC").required(false));
    for (hours, function) in [(0, sweep), (0, new()), (15, new())] {
        service.release(hours, &[LEASE], &[function]).await;
    }
    assert_eq!(service.billed().len(), 1);
}

/// Another replica has registered the tenant's first job. This one finds the second job first,
/// because that list's retry precedes the reload of the other.
async fn a_new_tenant_of_two_lists_is_not_rejected<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.restart().await;
    let service = &service;
    let loads = [AtomicUsize::new(0), AtomicUsize::new(0)];
    let is_reload = |list: usize| loads[list].fetch_add(1, SeqCst) > 0;
    let first = async || anyhow::Ok(is_reload(0).then_some(LEASE));
    let second = async || is_reload(1).then_some([LEASE]).ok_or("timed out");
    let scheduler = service
        .scheduler()
        .reload_interval(HOUR)
        .each(first, |lease| service.function(lease, &old()))
        .each(second, |lease| service.function(lease, &new()));
    let is_stored = async || service.names().await == ["bill_daily", "bill_later"];
    tokio::select! {
        _ = scheduler.run() => unreachable!(),
        () = eventually("the second job is stored", is_stored) => {}
    }
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
    assert!(errors().iter().all(|it| it.contains("could not be loaded")), "{:?}", errors());
}

async fn a_new_job_owes_the_periods_in_which_a_list_failed<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.restart().await;
    let service = &service;
    let is_up = AtomicBool::new(false);
    let list = async || is_up.load(SeqCst).then_some([LEASE]).ok_or("it is down");
    let scheduler = service.scheduler().each(list, |lease| service.function(lease, &old()));
    let mut replica = scheduler.job(|| service.function(LEASE, &new())).stepped();
    replica.step().await;
    service.wait(HOUR * 13).await;
    replica.step().await;
    assert_eq!(service.billed(), [""; 0]);

    is_up.store(true, SeqCst);
    replica.step().await;
    assert_eq!(service.billed(), ["03-19 15:00..03-20 15:00"]);
}

async fn a_new_job_starts_beside_an_invalid_one<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    let invalid = ("bill_daily", daily_at(25));
    for hours in [0, 13] {
        service.release(hours, &[LEASE], &[invalid.clone(), new()]).await;
    }
    assert_eq!(service.billed(), ["03-19 15:00..03-20 15:00"]);
}
