//! A tenant leaves and returns while its job is renamed. It must be billed like a second tenant
//! with the same history, whose job keeps its name.

use std::{
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{Stepped, Work, admin::Selector};
use fence_tests::{conformance, jobs::job, stepper::within};

use self::Op::*;
use crate::{checker::show, clock::Settable, service::Service, world::seconds};

conformance! { on postgres, sqlite, mysql, mariadb:
    an_absence_outlasts_renames_and_an_edit,
    renames_change_no_bill,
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
) -> Stepped<'static, D::Db> {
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
                service.fence = service.db.builder(service.pool.clone()).build().await.unwrap();
                replica = start(&service, &deployed, &bills);
            }
            RetireFormerNames => {
                for name in former.drain(..).filter(|name| *name != now.name) {
                    let selector = Selector::all().job(name);
                    service.admin.retire_selected(&selector, "renamed", |_| ()).await.unwrap();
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

/// No deploy changes both the name and the schedule.
async fn renames_change_no_bill<D: Settable>(db: D) {
    let mut rng = fence_tests::seeded_rng();
    for _ in 0..fence_tests::rounds().div_ceil(4) {
        let (mut ops, retires_at_once) = (Vec::new(), rng.bool());
        for _ in 0..rng.u8(5..16) {
            ops.extend(match rng.u8(..17) {
                0..3 => vec![Leave],
                3..5 => vec![Return],
                5..9 if retires_at_once => {
                    vec![Rename(rng.choice(NAMES).unwrap()), RetireFormerNames]
                }
                5..9 => vec![Rename(rng.choice(NAMES).unwrap())],
                9..12 => vec![Wait(rng.choice([40, 1400, 2880]).unwrap())],
                12 => vec![RetireFormerNames],
                13 if retires_at_once => vec![RetireLease, Wait(rng.u64(1..3) * 40), Leave],
                // A name that is not retired never leaves, so it would list an absence as owed.
                13 => vec![Return, RetireLease, Wait(rng.u64(1..3) * 40), Leave],
                14 => vec![Return, RetireFormerNames, Leave, RetireJob],
                15 => vec![Edit(rng.choice([2, 3, 15]).unwrap())],
                _ => vec![Zone(rng.choice(["UTC", "Europe/Berlin"]).unwrap())],
            });
        }
        ops.extend([Wait(1440), Return, Wait(2880)]);
        assert!(!billed(db.another().await, &ops).await.is_empty(), "{ops:?}");
    }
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
