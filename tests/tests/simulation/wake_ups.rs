//! Work starts as soon as its lease is free, without another poll or delay. A test's last step
//! therefore comes with no wait of the clock after the event that frees the lease.

use std::{
    future::ready,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use fence_runtime::Work;
use fence_tests::{conformance, jobs::job, parked::HOUR, stepper::Gate};

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, REQUESTS, Service, bill, daily, lease},
};

conformance! { on sqlite:
    postponed_retries_do_not_starve_later_ones,
    a_request_of_a_paused_or_removed_job_gives_up_its_turn,
    the_next_job_starts_when_the_first_leaves_its_list,
    an_outdated_batch_causes_no_delay,
    a_request_starts_when_the_run_before_it_ends,
}

/// The longest poll interval that is also the step of a delay.
const SLOW_POLL: Duration = Duration::from_secs(5);

fn hourly() -> Work {
    Work::cron("0 * * * *", "UTC").name("bill").required(true)
}

impl<D: Settable> Service<D> {
    /// Makes all leases look as if another process held them.
    pub async fn hold_leases(&self) {
        self.db.sql(format!("UPDATE fenced_job_leases SET leased_until = {}", D::UNEXPIRED)).await;
    }

    /// Requests 220 retries on one lease, which is more than one poll reads. Returns their job,
    /// which postpones its first 200 runs.
    pub async fn with_many_retries(&self) -> impl Fn() -> Bill<D> + Send + Sync {
        self.work(&hourly()).await;
        self.wait(HOUR * 221).await;
        self.work(&hourly()).await;
        assert_eq!(self.admin.retry(&bill(), "why", |_| ()).await.unwrap().requested, 220);
        let runs = Arc::new(AtomicUsize::new(0));
        move || {
            let runs = runs.clone();
            let job = job(LEASE, move |ctx| {
                Box::pin(async move {
                    if runs.fetch_add(1, SeqCst) < 200 {
                        return Err(ctx.postpone(DAY).into());
                    }
                    Ok(())
                })
            });
            job.work(hourly())
        }
    }
}

async fn postponed_retries_do_not_starve_later_ones<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let mut replica = service.scheduler().job(service.with_many_retries().await).stepped();
    for _page in 0..2 {
        replica.step().await;
    }
    assert_eq!(service.db.int(REQUESTS).await, 200);
}

async fn a_request_of_a_paused_or_removed_job_gives_up_its_turn<D: Settable>(db: D) {
    for is_paused in [true, false] {
        let service = Service::new(db.another().await).await;
        let names = Mutex::new(vec!["triggered", "other"]);
        let list = || ready(anyhow::Ok(names.lock().unwrap().clone()));
        let named = |name: &'static str| {
            let work = if name == "other" { daily() } else { Work::cron("0 9 * * *", "UTC") };
            service.job(LEASE, work.name(name))
        };
        let mut replica = service.fence.scheduler().each(list, named).stepped();
        replica.step().await;
        service.admin.trigger(&lease(), Some("triggered"), "why").await.unwrap();
        service.hold_leases().await;
        service.wait(HOUR).await;
        replica.step().await;
        service.wait(HOUR).await;
        replica.step().await;
        assert!(service.billed().is_empty());

        if is_paused {
            service.admin.pause_job("triggered", "why").await.unwrap();
        } else {
            names.lock().unwrap().remove(0);
        }
        service.db.expire(LEASE).await;
        replica.step().await;
        assert_eq!(service.billed(), ["03-19 02:00..03-20 02:00"], "paused: {is_paused}");
    }
}

async fn the_next_job_starts_when_the_first_leaves_its_list<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.fence.run(service.job(LEASE, Work::once("earlier"))).await.unwrap();
    service.hold_leases().await;
    let keys = Mutex::new(Vec::new());
    let list = || ready(anyhow::Ok(keys.lock().unwrap().clone()));
    let scheduler = service.fence.scheduler().poll_interval(SLOW_POLL);
    let mut replica = scheduler.each(list, |key| service.job(LEASE, Work::once(key))).stepped();
    for key in ["first", "second"] {
        keys.lock().unwrap().push(key);
        replica.step().await;
    }

    keys.lock().unwrap().remove(0);
    service.db.expire(LEASE).await;
    replica.step().await;
    let done = "SELECT count(*) FROM fenced_job_done WHERE work_key = 'second'";
    assert_eq!(service.db.int(done).await, 1);
}

/// The batch acquires the lease for a plan from memory, and then finds that the row has changed.
async fn an_outdated_batch_causes_no_delay<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let scheduler = service.fence.scheduler().poll_interval(SLOW_POLL);
    let mut replica = scheduler.job(|| service.job(LEASE, daily())).stepped();
    replica.step().await;
    for day in 0..10 {
        service.db.sql("UPDATE fenced_job_schedules SET version = version + 1").await;
        service.wait(DAY).await;
        replica.step().await;
        assert_eq!(service.billed().len(), 1, "day {day}");
    }
}

async fn a_request_starts_when_the_run_before_it_ends<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.work(&daily().name("bill")).await;
    let holder_gate = Gate::new("the holder runs");
    let marker_gate = Gate::new("the request is polled");
    let leases = Mutex::new(vec![LEASE]);
    let list = || ready(anyhow::Ok(leases.lock().unwrap().clone()));
    let gated = |lease: &'static str| {
        let gate = if lease == LEASE { holder_gate.clone() } else { marker_gate.clone() };
        service.job(lease, Work::once("gated")).after(async move { gate.stop().await })
    };
    let scheduler = service.fence.scheduler().poll_interval(HOUR).each(list, gated);
    let mut replica = scheduler.job(|| service.job(LEASE, daily().name("bill"))).stepped();
    tokio::select! {
        () = replica.step() => unreachable!(),
        () = holder_gate.reached() => {}
    }

    service.admin.trigger(&lease(), Some("bill"), "why").await.unwrap();
    leases.lock().unwrap().push("marker");
    tokio::join!(replica.step(), async {
        marker_gate.reached().await;
        marker_gate.open();
        holder_gate.open();
    });
    assert_eq!(service.db.int(REQUESTS).await, 0);
}
