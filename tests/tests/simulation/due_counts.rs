//! `run_due` runs each unit of work that is due, or has it in exactly one count.

use std::{sync::Arc, time::Duration};

use fence_runtime::{Backend, Scheduler, Work};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::token_of,
    parked::HOUR,
    proxy::{Mode, Proxy},
    servers::{PostgresDb, SqliteDb, TestDb},
    stepper::{Gate, within},
};
use tokio::sync::Barrier;

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, billing, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb: it_reads_all_pages_of_retries }

mod logic {
    use super::*;
    conformance! { on sqlite:
        superseded_work_is_counted,
        the_first_call_after_a_rename_runs_the_former_names_request,
        missed_periods_of_a_held_lease_are_counted,
        each_waiting_period_is_counted_once,
        a_request_and_the_running_job_of_its_lease_are_counted,
        a_request_that_is_always_outdated_is_counted,
        the_wait_for_a_slot_is_no_wait_for_the_lease,
    }
}

mod proxied {
    use super::*;
    conformance! { on postgres: work_whose_acquire_is_lost_is_run_or_counted }
}

/// Shortens the wait for a held lease to about a second.
const FAST_POLL: Duration = Duration::from_millis(50);

/// Calls `run_due`, and returns the counts that are not zero.
async fn counts<DB: Backend>(scheduler: Scheduler<'_, DB>) -> String {
    let ended = tokio::time::timeout(Duration::from_secs(300), scheduler.run_due()).await;
    let all = format!("{:?}", ended.expect("it ends").unwrap());
    let fields = all.trim_start_matches("DueRuns { ").trim_end_matches(" }").split(", ");
    Vec::from_iter(fields.filter(|field| !field.ends_with(": 0"))).join(", ")
}

async fn it_reads_all_pages_of_retries<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let scheduler = service.fence.scheduler().job(service.with_many_retries().await);
    assert_eq!(counts(scheduler).await, "succeeded: 20, postponed: 200");
}

async fn the_first_call_after_a_rename_runs_the_former_names_request(db: SqliteDb) {
    let mut service = Service::new(db).await;
    for hours in [0, 2] {
        service.deploy(HOUR * hours, &billing()).await;
    }
    service.admin.rerun(&lease(), None, "2027-03-20", "why").await.unwrap();
    service.restart().await;
    let renamed = || service.job(LEASE, billing().name("invoice"));
    assert_eq!(counts(service.fence.scheduler().job(renamed)).await, "succeeded: 1");
}

async fn superseded_work_is_counted(db: SqliteDb) {
    let service = Service::new(db).await;
    service.fence.run(service.job(LEASE, Work::once("done")).generation(2)).await.unwrap();
    let older = |key| service.job(LEASE, Work::once(key).required(true)).generation(1);
    let scheduler = service.fence.scheduler().each(async || anyhow::Ok(["done", "owed"]), older);
    assert_eq!(counts(scheduler).await, "blocked: 1");
}

async fn missed_periods_of_a_held_lease_are_counted(db: SqliteDb) {
    let service = Service::new(db).await;
    service.work(&billing()).await;
    service.wait(DAY * 3).await;
    service.hold_leases().await;
    let scheduler = service.fence.scheduler().poll_interval(FAST_POLL);
    assert_eq!(counts(scheduler.job(|| service.job(LEASE, billing()))).await, "contended: 3");
}

/// One of the three periods also has a trigger.
async fn each_waiting_period_is_counted_once(db: SqliteDb) {
    let service = Service::new(db).await;
    let work = billing().catch_up(9);
    let scheduler = || {
        let scheduler = service.fence.scheduler().poll_interval(FAST_POLL);
        scheduler.job(|| service.job(LEASE, work.clone()))
    };
    assert_eq!(counts(scheduler()).await, "");
    service.wait(DAY * 3).await;
    service.admin.trigger(&lease(), None, "why").await.unwrap();

    service.admin.pause_job("bill", "why").await.unwrap();
    assert_eq!(counts(scheduler()).await, "blocked: 3");
    service.admin.resume_job("bill", "why").await.unwrap();
    service.admin.pause(&lease(), "why").await.unwrap();
    assert_eq!(counts(scheduler()).await, "blocked: 3");
    service.fence.admin().resume(&lease(), "why").await.unwrap();
    service.hold_leases().await;
    assert_eq!(counts(scheduler()).await, "contended: 3");
    service.db.expire(LEASE).await;
    assert_eq!(counts(scheduler()).await, "succeeded: 3");
}

async fn a_request_and_the_running_job_of_its_lease_are_counted(db: SqliteDb) {
    let service = Service::new(db).await;
    let triggered = daily().name("bill");
    service.work(&triggered).await;
    service.admin.trigger(&lease(), None, "why").await.unwrap();
    let payout = || service.job(LEASE, Work::once("pay").name("pay").required(true));
    let gate = Gate::new("the payout runs");
    let stop = gate.clone();
    let holder = service.fence.start(payout().after(async move { stop.stop().await }));
    let holder = holder.await.unwrap();
    gate.reached().await;
    for _ in 0..7 {
        let scheduler = service.fence.scheduler().poll_interval(Duration::from_millis(10));
        let scheduler = scheduler.job(payout).job(|| service.job(LEASE, triggered.clone()));
        assert_eq!(counts(scheduler).await, "contended: 2");
    }
    gate.open();
    holder.await.unwrap();
}

/// The trigger makes it look as if another process changed the row before each acquire.
async fn a_request_that_is_always_outdated_is_counted(db: SqliteDb) {
    let service = Service::new(db).await;
    service.work(&daily()).await;
    service.admin.trigger(&lease(), None, "why").await.unwrap();
    let trigger = "CREATE TRIGGER outdates BEFORE UPDATE ON fenced_job_work";
    service.db.sql(format!("{trigger} BEGIN SELECT RAISE(IGNORE); END")).await;
    let scheduler = service.fence.scheduler().poll_interval(FAST_POLL);
    assert_eq!(counts(scheduler.job(|| service.job(LEASE, daily()))).await, "contended: 1");
}

/// Four long jobs fill the slots for longer than the call would wait for a lease. Twenty items have
/// found their lease held before that.
async fn the_wait_for_a_slot_is_no_wait_for_the_lease(db: SqliteDb) {
    let fence = db.fence().await;
    fence.run(token_of(LEASE)).await.unwrap();
    db.sql(format!("UPDATE fenced_job_leases SET leased_until = {}", SqliteDb::UNEXPIRED)).await;
    let started = Arc::new(Barrier::new(5));
    let item = |number: u32| {
        let work = Work::once(number.to_string());
        if number >= 4 {
            return token_of(LEASE).work(work).ttl(HOUR);
        }
        let started = started.clone();
        token_of(format!("long:{number}")).work(work).ttl(HOUR).after(async move {
            started.wait().await;
            tokio::time::sleep(Duration::from_secs(16)).await;
        })
    };
    let scheduler = fence.scheduler().each(async || anyhow::Ok(0..24), item);
    let (counts, ()) = tokio::join!(counts(scheduler), async {
        within("the long jobs start", started.wait()).await;
        db.expire(LEASE).await;
    });
    assert_eq!(counts, "succeeded: 24");
}

async fn work_whose_acquire_is_lost_is_run_or_counted(db: PostgresDb) {
    const HOLDER: &str = "loses-its-acquire";
    db.fence().await.run(token_of(LEASE)).await.unwrap();
    let (proxy, builder) = Proxy::before_pool(&db, 4).await;
    let fence = builder.holder(HOLDER).default_ttl(HOUR).build().await.unwrap();
    proxy.mute_at(HOLDER);
    let scheduler = fence.scheduler().job(|| token_of(LEASE).work(Work::once("pay")));
    let (counts, ()) = tokio::join!(counts(scheduler), async {
        let started = "SELECT count(*) FROM fenced_job_work";
        eventually("the acquire commits", async || db.int(started).await == 1).await;
        proxy.cut().await;
        proxy.set(Mode::Pass);
    });
    // The lease is released in the background, which can be before or after the next plan.
    assert!(["succeeded: 1", "contended: 1"].contains(&&*counts), "{counts:?}");
}
