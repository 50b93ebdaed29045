//! A scheduler plans a run on time from memory, and the acquire confirms that plan.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
        mpsc,
    },
    time::Duration,
};

use fence_runtime::{Stepped, Work};
use fence_tests::{conformance, parked::HOUR, stepper::within};
use tokio::{sync::Notify, task::block_in_place};

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service, WORK_ROWS, daily, lease},
    world::{START, seconds},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_run_on_time_reads_nothing,
    what_others_have_changed_counts,
    the_clock_of_the_database_decides,
    the_pause_of_a_new_name_counts,
}

/// The delays are the scheduler's own logic, so one database is enough.
mod delays {
    fence_tests::conformance! { on sqlite:
        immediate_retries_do_not_lengthen_the_first_delay,
        a_job_that_leaves_its_list_gives_up_its_turn,
    }
    use super::*;
}

const NONE: [&str; 0] = [];

/// It never looks for edits by itself, so only an acquire can notice one.
fn replica<'s, D: Settable>(
    service: &'s Service<D>,
    job: impl Fn() -> Bill<D> + Send + Sync + 's,
) -> Stepped<'s> {
    service.scheduler().reload_interval(DAY * 1000).job(job).stepped()
}

/// Lets the time pass, and returns the periods that the replica then bills.
async fn after<D: Settable>(
    time: Duration,
    service: &Service<D>,
    replica: &mut Stepped<'_>,
) -> Vec<String> {
    service.wait(time).await;
    // An acquire that finds its plan outdated releases the lease in the background.
    for _ in 0..3 {
        within("the replica works", replica.step()).await;
        service.fence.released().await;
        service.wait(Duration::from_secs(1)).await;
    }
    service.billed()
}

/// As the macro makes it.
fn optional() -> fence_runtime::Work {
    daily().reads_period().required(false)
}

async fn a_run_on_time_reads_nothing<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut replica = replica(&service, || service.job(LEASE, optional()));
    assert_eq!(after(Duration::ZERO, &service, &mut replica).await, NONE);
    assert_eq!(after(HOUR * 2, &service, &mut replica).await, ["03-19 02:00..03-20 02:00"]);
    // A plan that reads would bind the name again.
    service.db.sql("DELETE FROM fenced_job_names").await;
    assert_eq!(after(DAY, &service, &mut replica).await, ["03-20 02:00..03-21 02:00"]);
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_names").await, 0);

    service.fail(Some("down"));
    service.wait(DAY).await;
    replica.step().await;
    service.fence.released().await;
    assert_eq!(service.db.int("SELECT max(ordinal) FROM fenced_job_work").await, 3);
    // The status takes the latest success from here, because the latest occurrence has none.
    let stored = service.db.int("SELECT succeeded_at FROM fenced_job_schedules").await;
    let done = START + 26 * 3600 + 6;
    assert!((done..done + 30).contains(&(stored / 1_000_000)), "{stored}");
    assert_eq!(service.db.fence_token(LEASE).await, 4);
}

/// The acquire fails three times in a batch, then alone. If each failure counted, the first delay
/// would be 20 s.
async fn immediate_retries_do_not_lengthen_the_first_delay<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let scheduler = service.fence.scheduler().poll_interval(Duration::from_secs(5));
    let mut replica = scheduler.job(|| service.job(LEASE, daily())).stepped();
    replica.step().await;
    service.wait(HOUR * 2).await;
    let trigger = "CREATE TRIGGER misses BEFORE UPDATE ON fenced_job_leases";
    service.db.sql(format!("{trigger} BEGIN SELECT RAISE(IGNORE); END")).await;
    replica.step().await;
    assert_eq!(service.billed(), NONE);

    service.db.sql("DROP TRIGGER misses").await;
    service.wait(Duration::from_secs(18)).await;
    replica.step().await;
    assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00"]);
}

async fn a_job_that_leaves_its_list_gives_up_its_turn<D: Settable>(db: D) {
    let (service, keys) = (Service::new(db).await, Mutex::new(vec!["first"]));
    service.fence.run(service.job(LEASE, Work::once("earlier"))).await.unwrap();
    service.db.sql(format!("UPDATE fenced_job_leases SET leased_until = {}", D::UNEXPIRED)).await;
    let list = || std::future::ready(anyhow::Ok(keys.lock().unwrap().clone()));
    let scheduler = service.fence.scheduler().poll_interval(Duration::from_secs(5));
    let mut replica = scheduler.each(list, |key| service.job(LEASE, Work::once(key))).stepped();
    replica.step().await;

    *keys.lock().unwrap() = vec!["second"];
    service.db.expire(LEASE).await;
    replica.step().await;
    let done = "SELECT count(*) FROM fenced_job_done WHERE work_key = 'second'";
    assert_eq!(service.db.int(done).await, 1);
}

async fn what_others_have_changed_counts<D: Settable>(db: D) {
    let (service, has_limit) = (Service::new(db).await, AtomicBool::new(false));
    let mut replica = replica(&service, || {
        let job = service.job(LEASE, daily());
        if has_limit.load(SeqCst) { job.max_runtime(HOUR) } else { job }
    });
    let mut after = async |time| after(time, &service, &mut replica).await;
    after(Duration::ZERO).await;
    assert_eq!(after(HOUR * 2).await, ["03-19 02:00..03-20 02:00"]);

    // Another process runs the next occurrence first.
    service.wait(DAY).await;
    let other = service.db.builder(service.pool.clone()).build().await.unwrap();
    other.run(service.job(LEASE, daily())).await.unwrap();
    assert_eq!(service.billed(), ["03-20 02:00..03-21 02:00"]);
    assert_eq!(after(Duration::ZERO).await, NONE);
    assert_eq!(after(DAY).await, ["03-21 02:00..03-22 02:00"]);

    // Only the version of the job's row shows this retirement.
    service.admin.retire(&lease(), None, "why").await.unwrap();
    assert_eq!(after(DAY).await, ["03-22 02:00..03-23 02:00"]);
    let state = service.db.text("SELECT state FROM fenced_job_schedules").await;
    assert_eq!(state.as_deref(), Some("active"));
    assert_eq!(after(DAY).await, ["03-23 02:00..03-24 02:00"]);

    service.fence.admin().pause_unknown_lease(&lease(), "why").await.unwrap();
    assert_eq!(after(DAY).await, NONE);
    service.fence.admin().resume(&lease(), "why").await.unwrap();
    assert_eq!(after(HOUR).await, ["03-24 02:00..03-25 02:00"]);

    // That run had waited in a work row, so only this one is remembered.
    assert_eq!(after(DAY).await, ["03-25 02:00..03-26 02:00"]);
    // The job has a new option, which a reload does not compare.
    has_limit.store(true, SeqCst);
    assert_eq!(after(DAY).await, ["03-26 02:00..03-27 02:00"]);
    assert_eq!(service.db.int("SELECT has_max_runtime FROM fenced_job_schedules").await, 1);
    assert_eq!(service.db.int(WORK_ROWS).await, 0);
}

/// Two tenants are planned together for one slot. The first moves the clock while it runs.
async fn the_clock_of_the_database_decides<D: Settable>(db: D) {
    let (service, jump) = (Arc::new(Service::new(db).await), Arc::new(Mutex::new(None::<i64>)));
    let started = Arc::new(Mutex::new(Vec::new()));
    let tenant = |tenant: usize| {
        let (service, jump, started) = (service.clone(), jump.clone(), started.clone());
        fence_tests::jobs::job(format!("t{tenant}"), move |ctx| {
            Box::pin(async move {
                started.lock().unwrap().push((seconds(ctx.period()?.at()) - START) / 86_400);
                ctx.complete(async |_| anyhow::Ok(())).await?;
                let hours = jump.lock().unwrap().take().unwrap_or(0);
                service.set_clock_by(hours * 3600).await;
                anyhow::Ok(())
            })
        })
        .work(optional())
    };
    let scheduler = service.scheduler().concurrency(1).each(async || anyhow::Ok(0..2), tenant);
    let mut replica = scheduler.reload_interval(DAY * 1000).stepped();
    let mut days_after = async |time, hours| {
        *jump.lock().unwrap() = hours;
        after(time, &service, &mut replica).await;
        std::mem::take(&mut *started.lock().unwrap())
    };
    days_after(Duration::ZERO, None).await;
    assert_eq!(days_after(HOUR * 2, None).await, [0, 0]);
    // The second tenant's occurrence is no longer due.
    assert_eq!(days_after(DAY, Some(-1)).await, [1]);
    assert_eq!(days_after(HOUR, None).await, [1]);
    // It is now missed, and both run the latest one.
    assert_eq!(days_after(DAY, Some(48)).await, [2, 4, 4]);
}

/// A replica of the next release binds the job's new name, and freezes before it does more.
async fn the_pause_of_a_new_name_counts<D: Settable>(db: D) {
    let service = Arc::new(Service::new(db).await);
    let mut old = replica(&service, || service.job(LEASE, daily().name("bill")));
    after(Duration::ZERO, &service, &mut old).await;
    assert_eq!(after(HOUR * 2, &service, &mut old).await.len(), 1);

    let (is_bound, (thaw, thawed)) = (Arc::new(Notify::new()), mpsc::channel::<()>());
    let (calls, thawed) = (AtomicU32::new(0), Mutex::new(thawed));
    let (shared, has_bound) = (service.clone(), is_bound.clone());
    let renamed = move || {
        // It is made twice for its list, for the plan that binds the name, and for the next plan.
        if calls.fetch_add(1, SeqCst) == 3 {
            has_bound.notify_one();
            _ = block_in_place(|| thawed.lock().unwrap().recv());
        }
        shared.job(LEASE, daily().name("charge"))
    };
    let fence = service.db.builder(service.pool.clone()).build().await.unwrap();
    let mut new = fence.scheduler().job(renamed).stepped();
    let new = tokio::spawn(async move { new.step().await });
    within("the replica plans twice", is_bound.notified()).await;
    let names =
        "SELECT count(*) FROM fenced_job_names n, fenced_job_schedules s WHERE s.job = 'bill'";
    assert_eq!(service.db.int(names).await, 2);

    service.admin.pause_unknown_job("charge", "why").await.unwrap();
    assert_eq!(after(DAY, &service, &mut old).await, NONE);
    drop(thaw);
    new.await.unwrap();
}
