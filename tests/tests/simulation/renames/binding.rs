//! A name that is new on a lease is bound to the row of a name in `renamed_from`, or else to the
//! row with its schedule, the row that another lease suggests, or a new one.

use fence_runtime::{
    Work,
    admin::{Health, Selector},
};
use fence_tests::{conformance, log, parked::HOUR};

use super::{at, deploy, nightly};
use crate::{
    clock::Settable,
    service::{LEASE, Service, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    the_same_schedule_binds_a_new_name,
    renamed_from_binds_a_name_with_another_schedule,
    with_name_instead_of_renamed_from_it_is_a_new_job,
    renamed_from_goes_before_the_same_schedule,
    another_lease_shows_which_names_are_one_job,
    an_undeclared_name_with_another_schedule_is_logged,
    a_name_is_not_bound_to_another_job_of_its_process,
    a_process_with_two_names_of_one_row_rejects_the_former,
    two_services_with_one_lease_and_schedule_are_one_job,
    the_list_names_the_job_that_a_retry_will_run,
    a_new_name_that_is_rejected_first_still_continues,
    a_move_to_another_jobs_time_is_no_rename,
}

/// At 02:30 on 03-20, `bill` has billed up to 02:00.
async fn billed_once<D: Settable>(db: D) -> Service<D> {
    log::capture();
    let mut service = Service::new(db).await;
    for hours in [0, 2] {
        deploy(&mut service, hours, at("bill", 2)).await;
    }
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00"]);
    service
}

/// The number of warnings so far that suggest `renamed_from`.
fn warnings() -> usize {
    let warnings = log::here().into_iter().filter(|it| it.level == tracing::Level::WARN);
    warnings.filter(|it| format!("{it:?}").contains("renamed_from")).count()
}

async fn the_same_schedule_binds_a_new_name<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    for name in ["charge", "bill", "charge"] {
        deploy(&mut service, 24, at(name, 2)).await;
        assert_eq!((service.billed().len(), service.names().await), (1, vec![name.to_owned()]));
    }
    for name in ["bill", "charge"] {
        let jobs = service.admin.jobs(&Selector::all().job(name)).await.unwrap().jobs;
        assert_eq!(Vec::from_iter(jobs.iter().map(|it| it.job.as_deref())), [Some("charge")]);
    }
    assert_eq!((service.status(LEASE).await.0, warnings()), (Health::Ok, 0));
}

async fn renamed_from_binds_a_name_with_another_schedule<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    for hours in [0, 13] {
        let charge = at("charge", 15).renamed_from("never deployed").renamed_from("bill");
        deploy(&mut service, hours, charge).await;
    }
    assert_eq!(service.billed(), ["03-20 02:00..03-20 15:00"]);
    assert_eq!((service.names().await, warnings()), (vec!["charge".to_owned()], 0));
}

async fn with_name_instead_of_renamed_from_it_is_a_new_job<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    for hours in [0, 13] {
        deploy(&mut service, hours, at("charge", 15)).await;
    }
    assert_eq!(service.billed(), ["03-19 15:00..03-20 15:00"]);
    assert_eq!(service.names().await, ["bill", "charge"]);
    assert_eq!(warnings(), 0);
}

async fn renamed_from_goes_before_the_same_schedule<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    deploy(&mut service, 0, at("report", 15)).await;
    deploy(&mut service, 0, at("charge", 15).renamed_from("bill")).await;
    assert_eq!(service.names().await, ["charge", "report"]);
}

/// `t1` is away during the rename and the edit, and `t2` joins after them.
async fn another_lease_shows_which_names_are_one_job<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    let releases = [
        (0, 2, at("bill", 2)),
        (2, 2, at("bill", 2)),
        (0, 1, at("charge", 2)),
        (0, 3, at("charge", 15)),
    ];
    let then = [(13, 3, at("charge", 15)), (0, 3, at("bill", 2)), (35, 3, at("bill", 2))];
    for (hours, tenants, work) in releases.into_iter().chain(then) {
        service.wait(HOUR * hours).await;
        service.restart().await;
        service.work_for(tenants, &work).await;
    }
    let mut billed = service.billed();
    billed.sort();
    let counts = Vec::from_iter(billed.chunk_by(|a, b| a == b).map(|it| (&*it[0], it.len())));
    let expected = [
        ("03-19 02:00..03-20 02:00", 2),
        ("03-19 15:00..03-20 15:00", 1),
        ("03-20 02:00..03-20 15:00", 2),
        ("03-20 15:00..03-22 02:00", 3),
    ];
    assert_eq!(counts, expected);
}

/// fence cannot tell this rollback from two jobs that once had the same schedule.
async fn an_undeclared_name_with_another_schedule_is_logged<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    for (name, hour, logged) in [("charge", 2, 0), ("charge", 15, 0), ("bill", 2, 1)] {
        deploy(&mut service, 0, at(name, hour)).await;
        let events = log::here().into_iter().map(|it| format!("{it:?}"));
        assert_eq!(events.filter(|it| it.contains("If these are two jobs")).count(), logged);
    }
}

async fn a_name_is_not_bound_to_another_job_of_its_process<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.restart().await;
    let both = service.scheduler().job(|| service.job(LEASE, at("bill", 2)));
    let charge = || service.job(LEASE, at("charge", 15).renamed_from("bill"));
    both.job(charge).stepped().step().await;
    assert_eq!(service.names().await, ["bill", "charge"]);
    assert_eq!(warnings(), 0);
}

async fn a_process_with_two_names_of_one_row_rejects_the_former<D: Settable>(db: D) {
    for is_former_first in [true, false] {
        let mut service = billed_once(db.another().await).await;
        deploy(&mut service, 0, at("charge", 15).renamed_from("bill")).await;
        service.restart().await;
        let mut works = [at("bill", 2), at("charge", 15)];
        works.rotate_left(usize::from(!is_former_first));
        let both = service.scheduler().job(|| service.job(LEASE, works[0].clone()));
        let mut both = both.job(|| service.job(LEASE, works[1].clone())).stepped();
        for hours in [0, 13, 12, 12] {
            service.wait(HOUR * hours).await;
            both.step().await;
        }
        assert_eq!(service.billed(), ["03-20 02:00..03-20 15:00", "03-20 15:00..03-21 15:00"]);
        assert_eq!(service.names().await, ["bill (former name)", "charge"]);
        let (health, cause) = service.status(LEASE).await;
        assert!(health == Health::Overdue && cause.starts_with("rejected"), "{health} {cause}");
    }
}

/// No process shows that they are two jobs, so they stay one when their times differ.
async fn two_services_with_one_lease_and_schedule_are_one_job<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    for (hours, name, hour) in
        [(0, "b", 2), (0, "b", 15), (13, "b", 15), (0, "bill", 2), (35, "bill", 2)]
    {
        deploy(&mut service, hours, at(name, hour)).await;
    }
    assert_eq!(service.billed(), ["03-20 02:00..03-20 15:00", "03-20 15:00..03-22 02:00"]);
}

/// `fence retry --job bill` prints these rows before it asks for confirmation.
async fn the_list_names_the_job_that_a_retry_will_run<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    service.fail(Some("down"));
    deploy(&mut service, 24, nightly("bill")).await;
    service.retire_name("bill").await;
    deploy(&mut service, 0, nightly("unrelated")).await;
    let rows = service.admin.unfinished(&Selector::all().job("bill").into()).await.unwrap().work;
    assert_eq!(Vec::from_iter(rows.iter().map(|it| &it.job)), ["unrelated"]);
    let request = service.admin.rerun(&lease(), Some("bill"), "2027-03-21", "why").await.unwrap();
    assert_eq!(request.job, "unrelated");
}

/// An invalid schedule matches no row, and must not bind the name to a new one.
async fn a_new_name_that_is_rejected_first_still_continues<D: Settable>(db: D) {
    let mut service = billed_once(db).await;
    deploy(&mut service, 0, Work::cron("0 2 * * *", "Nowhere").catch_up(9).name("charge")).await;
    deploy(&mut service, 48, at("charge", 2)).await;
    assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00", "03-21 02:00..03-22 02:00"]);
    assert_eq!(service.names().await, ["charge"]);
}

async fn a_move_to_another_jobs_time_is_no_rename<D: Settable>(db: D) {
    for (a, b, last) in [(2, 3, 4), (3, 2, 1)] {
        let mut service = Service::new(db.another().await).await;
        let before = [(0, "a", a), (0, "b", b), (6, "a", a), (0, "b", b)];
        let after = [(0, "a", b), (0, "b", last), (24, "a", b), (0, "b", last)];
        for (hours, name, hour) in before.into_iter().chain(after) {
            deploy(&mut service, hours, at(name, hour)).await;
        }
        let period = |(from, to)| format!("03-20 0{from}:00..03-21 0{to}:00");
        assert_eq!(service.billed()[2..], [(a, b), (b, last)].map(period));
    }
}
