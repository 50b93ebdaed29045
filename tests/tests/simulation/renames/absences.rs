//! A tenant leaves and returns while its job is renamed. `billed` compares it with a second
//! tenant that has the same history, and whose job keeps its name.

use std::{
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{Stepped, Work, admin::Selector};
use fence_tests::{conformance, jobs::job, stepper::within};

use self::Op::*;
use super::{at, deploy, nightly, units};
use crate::{
    checker::show,
    clock::Settable,
    service::{DAY, Service, lease},
    world::seconds,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    an_absence_outlasts_renames_and_an_edit,
    a_tenant_returns_in_another_zone,
    a_name_that_left_earlier_does_not_undo_a_retirement,
    a_rejected_name_is_retired,
    a_rollback_catches_up_although_its_name_was_retired_last,
    a_success_just_before_leaving_does_not_undo_a_retirement,
    a_tenant_returns_before_the_old_name_is_retired,
    a_rename_just_before_leaving_does_not_undo_a_retirement,
    another_job_does_not_take_over_an_absence,
    retiring_two_former_names_closes_no_period,
    a_former_name_that_is_not_retired_does_not_undo_a_retirement,
    a_tenant_returns_after_its_name_was_retired_and_an_edit,
    a_retired_job_stays_retired,
    an_absence_ends_with_the_new_names_rejection,
    another_jobs_success_does_not_end_an_absence,
}

const NAMES: [&str; 3] = ["old", "new", "d'été 100%"];
/// A tenant that never leaves.
const STAYS: &str = "stays";
const RENAMED: &str = "renamed";
/// The lease and the job of the second tenant.
const CONTROL: &str = "control";

#[derive(Clone, Copy, Debug)]
enum Op {
    /// Minutes.
    Wait(u64),
    Leave,
    Return,
    Zone(&'static str),
    /// The job is due at this hour of each day.
    Edit(u32),
    Rename(&'static str),
    RetireFormerNames,
    RetireLease,
    /// On the tenant's lease, under the current name.
    RetireJob,
}

const DAYS: Op = Wait(3 * 1440);

#[derive(Clone, Copy)]
struct Deployed {
    name: &'static str,
    hour: u32,
    zone: &'static str,
    is_listed: bool,
}

type Bills = Arc<Mutex<Vec<(&'static str, String)>>>;

fn start<D: Settable>(
    service: &Service<D>,
    deployed: &Arc<Mutex<Deployed>>,
    bills: &Bills,
) -> Stepped<'static> {
    let (deployed, bills) = (deployed.clone(), bills.clone());
    let list = move || {
        let it = *deployed.lock().unwrap();
        let mut tenants = vec![(STAYS, Deployed { zone: "UTC", ..it })];
        if it.is_listed {
            tenants.extend([(RENAMED, it), (CONTROL, Deployed { name: CONTROL, ..it })]);
        }
        ready(anyhow::Ok(tenants))
    };
    let bill = move |(lease, Deployed { name, hour, zone, .. }): (&'static str, Deployed)| {
        let bills = bills.clone();
        job(lease, move |ctx| {
            Box::pin(async move {
                let period = ctx.period()?;
                let period = show((seconds(period.previous()), seconds(period.at())));
                bills.lock().unwrap().push((lease, period));
                anyhow::Ok(())
            })
        })
        .work(Work::cron(format!("0 {hour} * * *"), zone).catch_up(100).name(name))
    };
    service.scheduler().each(list, bill).stepped()
}

/// Starts at 02:30 on 03-20, when `old` has billed its first period. A replica works after each
/// operation. Returns the later periods.
async fn billed<D: Settable>(db: D, ops: &[Op]) -> Vec<String> {
    let (mut service, bills, mut former) = (Service::new(db).await, Bills::default(), Vec::new());
    let mut now = Deployed { name: NAMES[0], hour: 2, zone: "UTC", is_listed: true };
    let deployed = Arc::new(Mutex::new(now));
    let mut replica = start(&service, &deployed, &bills);
    for op in [Wait(0), Wait(120)].iter().chain(ops) {
        service.wait(Duration::from_secs(1)).await;
        match *op {
            Wait(minutes) => service.wait(Duration::from_mins(minutes)).await,
            Leave | Return => now.is_listed = matches!(op, Return),
            Zone(zone) => now.zone = zone,
            Edit(hour) => now.hour = hour,
            Rename(name) => {
                former.push(std::mem::replace(&mut now.name, name));
                service.restart().await;
                replica = start(&service, &deployed, &bills);
            }
            RetireFormerNames => {
                for name in former.drain(..).filter(|name| *name != now.name) {
                    service.retire_name(name).await;
                }
            }
            RetireLease | RetireJob => {
                for (lease, name) in [(RENAMED, now.name), (CONTROL, CONTROL)] {
                    let job = matches!(op, RetireJob).then_some(name);
                    service.admin.retire(&lease.parse().unwrap(), job, "left").await.unwrap();
                }
            }
        }
        *deployed.lock().unwrap() = now;
        service.wait(Duration::from_secs(1)).await;
        within("the replica works", replica.step()).await;
        service.fence.released().await;
    }
    let listed =
        service.admin.unfinished(&Selector::all().lease(&STAYS.parse().unwrap()).into()).await;
    assert_eq!(listed.unwrap().total, 0, "after {ops:?}");
    let bills = bills.lock().unwrap();
    let [renamed, control] = [RENAMED, CONTROL]
        .map(|lease| Vec::from_iter(bills.iter().filter(|it| it.0 == lease).map(|it| &it.1)));
    assert_eq!(renamed, control, "after {ops:?}");
    renamed.into_iter().skip(1).cloned().collect()
}

async fn an_absence_outlasts_renames_and_an_edit<D: Settable>(db: D) {
    let renames = [Leave, Rename(NAMES[2]), RetireFormerNames, Rename("new"), RetireFormerNames];
    let ops = [&renames[..], &[Edit(3), Wait(1500), Return, Wait(1440)]].concat();
    assert_eq!(billed(db, &ops).await, ["03-20 02:00..03-21 02:00", "03-21 02:00..03-22 03:00"]);
}

async fn a_tenant_returns_in_another_zone<D: Settable>(db: D) {
    let ops = [Leave, RetireLease, Rename("new"), Zone("Europe/Berlin"), DAYS, Return, Wait(1440)];
    assert_eq!(billed(db, &ops).await, ["03-23 01:00..03-24 01:00"]);
}

async fn a_name_that_left_earlier_does_not_undo_a_retirement<D: Settable>(db: D) {
    let ops = [Leave, Rename("new"), Return, Leave, RetireJob, DAYS, Return];
    assert_eq!(billed(db, &ops).await, [""; 0]);
}

async fn a_rejected_name_is_retired<D: Settable>(db: D) {
    let ops = [Zone("Mars"), Rename("new"), Leave, RetireLease, Zone("UTC"), DAYS, Return];
    assert_eq!(billed(db, &ops).await, [""; 0]);
}

async fn a_rollback_catches_up_although_its_name_was_retired_last<D: Settable>(db: D) {
    let ops = [Rename("new"), Leave, Wait(1440), RetireFormerNames, Rename("old"), DAYS, Return];
    assert_eq!(billed(db, &ops).await.len(), 4);
}

async fn a_success_just_before_leaving_does_not_undo_a_retirement<D: Settable>(db: D) {
    let ops = [Wait(1400), RetireLease, Wait(20), Leave, Rename("new"), DAYS, Return];
    assert_eq!(billed(db, &ops).await, ["03-20 02:00..03-21 02:00"]);
}

async fn a_tenant_returns_before_the_old_name_is_retired<D: Settable>(db: D) {
    let ops = [Leave, Edit(3), Rename("new"), Return, Wait(1500)];
    assert_eq!(billed(db, &ops).await, ["03-20 02:00..03-21 03:00"]);
}

async fn a_rename_just_before_leaving_does_not_undo_a_retirement<D: Settable>(db: D) {
    let ops = [RetireLease, Rename("new"), Leave, RetireFormerNames, DAYS, Return];
    assert_eq!(billed(db, &ops).await, [""; 0]);
}

async fn retiring_two_former_names_closes_no_period<D: Settable>(db: D) {
    let ops = [Rename(NAMES[2]), Rename("new"), Edit(15), Leave, DAYS, RetireFormerNames, Return];
    assert_eq!(billed(db, &ops).await.len(), 3);
}

async fn a_former_name_that_is_not_retired_does_not_undo_a_retirement<D: Settable>(db: D) {
    let ops = [Rename("new"), Wait(1440), Leave, RetireJob, DAYS, Return];
    assert_eq!(billed(db, &ops).await, ["03-20 02:00..03-21 02:00"]);
}

async fn another_job_does_not_take_over_an_absence<D: Settable>(db: D) {
    let (service, listed) = (Service::new(db).await, Mutex::new(None));
    let list = || ready(anyhow::Ok(listed.lock().unwrap().clone()));
    let mut replica = service.scheduler().each(list, |it| service.job(RENAMED, it)).stepped();
    let work = |name: &str, cron| Some(Work::cron(cron, "UTC").catch_up(9).name(name));
    let (old, other) = (work("old", "0 2 * * *"), work("other", "0 3 * * *"));
    for (hours, work) in [(0, old), (0, None), (72, other.clone()), (24, other)] {
        service.wait(Duration::from_hours(hours)).await;
        *listed.lock().unwrap() = work;
        within("the replica works", replica.step()).await;
    }
    assert_eq!(service.billed(), ["03-22 03:00..03-23 03:00"]);
}

/// No tenant stays, so only `renamed_from` shows that the names are one job.
async fn a_tenant_returns_after_its_name_was_retired_and_an_edit<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    for hours in [0, 2] {
        deploy(&mut service, hours, at("bill", 2)).await;
    }
    assert_eq!(service.retire_name("bill").await, 1);
    for hours in [48, 13] {
        deploy(&mut service, hours, at("charge", 15).renamed_from("bill")).await;
    }
    let ends = ["03-19 02", "03-20 02", "03-21 02", "03-22 02", "03-22 15"];
    let periods = Vec::from_iter(ends.windows(2).map(|it| format!("{}:00..{}:00", it[0], it[1])));
    assert_eq!((service.billed(), units(&service).await), (periods, 0));
}

async fn a_retired_job_stays_retired<D: Settable>(db: D) {
    // It returns under the new name, or shortly before the rename.
    for returns in ["new", "old"] {
        let mut service = Service::new(db.another().await).await;
        deploy(&mut service, 0, nightly("old")).await;
        deploy(&mut service, 24, nightly("old")).await;
        service.wait(DAY).await;
        service.admin.retire(&lease(), None, "the tenant has left").await.unwrap();
        for (days, name) in [(4, returns), (0, "new"), (1, "new")] {
            deploy(&mut service, 24 * days, nightly(name)).await;
        }
        assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00", "03-25 02:00..03-26 02:00"]);
        service.admin.rerun(&lease(), Some("new"), "2027-03-21", "it was due").await.unwrap();
        deploy(&mut service, 0, nightly("new")).await;
        assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00"]);
        assert_eq!(units(&service).await, 0);
    }
}

async fn an_absence_ends_with_the_new_names_rejection<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, nightly("old")).await;
    deploy(&mut service, 24, nightly("old")).await;
    service.admin.retire(&lease(), None, "the tenant has left").await.unwrap();
    service.wait(DAY * 5).await;
    service
        .work(&Work::cron("0 2 * * *", "Nowhere").catch_up(1).name("new").renamed_from("old"))
        .await;
    deploy(&mut service, 24, nightly("new")).await;
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00", "03-25 02:00..03-26 02:00"]);
    assert_eq!(units(&service).await, 0);
}

async fn another_jobs_success_does_not_end_an_absence<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    deploy(&mut service, 0, at("old", 2)).await;
    service.admin.retire(&lease(), None, "it is removed").await.unwrap();
    for (hours, name, hour) in [(0, "other", 3), (6, "other", 3), (72, "new", 2)] {
        deploy(&mut service, hours, at(name, hour)).await;
    }
    assert_eq!(service.billed(), ["03-19 03:00..03-20 03:00"]);
}
