//! Work that has used steps is required, and continues from its records.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{
    RunError, Work,
    admin::{Health, Selector},
};
use fence_tests::{conformance, jobs::job, parked::HOUR};
use tokio::sync::Notify;

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    once_work_with_steps_is_listed_until_dismissed,
    an_optional_period_with_steps_is_listed_and_resumed,
    a_rerun_that_stops_half_way_is_listed_and_resumed,
    a_newer_generation_leaves_replaced_steps_to_pruning,
    records_do_not_outlive_their_completion_record,
    a_job_that_is_retired_before_its_first_step_stays_monitored,
    a_failed_trigger_leaves_its_period_to_the_schedule,
    an_occurrence_with_batches_is_not_missed,
    a_stale_owners_first_step_changes_nothing,
}

pub const RECORDS: &str = "SELECT count(*) FROM fenced_job_steps";

/// How a run ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum End {
    Succeeds,
    Fails,
    SucceedsWithoutSteps,
    FailsWithoutSteps,
}

/// The work key of each debit.
#[derive(Clone, Default)]
pub struct Debits(Arc<Mutex<Vec<String>>>);

impl Debits {
    pub fn job<D: Settable>(&self, lease: &str, work: Work, end: End) -> Bill<D> {
        let debits = self.0.clone();
        let job = job(lease, move |ctx| {
            Box::pin(async move {
                if matches!(end, End::Succeeds | End::Fails) {
                    let debit = ctx.step("debit", async |_| {
                        debits.lock().unwrap().extend(ctx.work_key().map(str::to_owned));
                        anyhow::Ok(())
                    });
                    debit.await?;
                }
                anyhow::ensure!(matches!(end, End::Succeeds | End::SucceedsWithoutSteps), "closed");
                Ok(())
            })
        });
        job.work(work)
    }

    /// Those since the last call.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }

    /// A new replica does all that is due, and stops.
    pub async fn work<D: Settable>(&self, service: &Service<D>, work: &Work, end: End) {
        // One fence would reject a second name for a schedule.
        let fence =
            service.db.builder(service.pool.clone()).default_ttl(DAY).build().await.unwrap();
        let scheduler = fence.scheduler().poll_interval(HOUR / 18_000);
        let mut replica = scheduler.job(|| self.job::<D>(LEASE, work.clone(), end)).stepped();
        for _ in 0..3 {
            service.wait(HOUR / 3600).await;
            replica.step().await;
            fence.released().await;
        }
    }
}

async fn once_work_with_steps_is_listed_until_dismissed<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let logged = service.db.builder(service.pool.clone()).history(DAY).build().await.unwrap();
    for (fence, key, records) in [(&service.fence, "plain", 1), (&logged, "logged", 2)] {
        let pay = |end| fence.run(debits.job::<D>(LEASE, Work::once(key).required(false), end));
        pay(End::Fails).await.unwrap_err();
        pay(End::FailsWithoutSteps).await.unwrap_err();
        service.admin.retire(&lease(), None, "it must stay").await.unwrap();
        service.wait(DAY * 100).await;
        fence.prune().await.unwrap();
        let listed = service.listed().await;
        assert!(
            listed[0].starts_with(&format!("{key} not_retried"))
                && listed[0].ends_with("failed: closed")
        );
        assert_eq!(service.status(LEASE).await, (Health::Overdue, format!("unfinished: {key}")));

        assert_eq!(service.admin.dismiss(&lease(), None, Some(key), "why").await.unwrap(), 1);
        assert_eq!(
            (service.db.int(RECORDS).await, service.status(LEASE).await.0),
            (records, Health::Ok)
        );
        assert_eq!(debits.take(), [key]);
    }
}

async fn an_optional_period_with_steps_is_listed_and_resumed<D: Settable>(db: D) {
    let (service, debits, work) = (Service::new(db).await, Debits::default(), daily());
    // Each is given up when it has failed again on the next day.
    let failures = [End::Fails, End::FailsWithoutSteps].repeat(2);
    for end in [&[End::Succeeds][..], &failures, &[End::Succeeds]].concat() {
        debits.work(&service, &work, end).await;
        service.wait(DAY).await;
    }
    service.rewind(DAY).await;
    let listed = ["03-19 02:00..03-20 02:00", "03-21 02:00..03-22 02:00"];
    assert_eq!(
        service.listed().await,
        listed.map(|it| format!("{it} given_up x1 2 failed: closed"))
    );
    assert_eq!(debits.take().len(), 3);

    service.admin.dismiss(&lease(), None, Some("2027-03-22"), "why").await.unwrap();
    assert_eq!(service.db.int(RECORDS).await, 2);
    service.admin.retry(&Selector::all(), "why", |_| ()).await.unwrap();
    debits.work(&service, &work, End::Succeeds).await;
    assert_eq!((debits.take().len(), service.db.int(RECORDS).await), (0, 1));
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

async fn a_rerun_that_stops_half_way_is_listed_and_resumed<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let work = daily().max_attempts(1);
    debits.work(&service, &work, End::Succeeds).await;
    service.wait(HOUR * 2).await;
    // The period is completed by a run that does not know of its records.
    debits.work(&service, &work, End::Fails).await;
    service.admin.retry(&Selector::all(), "why", |_| ()).await.unwrap();
    debits.work(&service, &work, End::SucceedsWithoutSteps).await;
    for (end, count, listed) in
        [(End::Fails, 2, 1), (End::Fails, 0, 1), (End::Succeeds, 0, 0), (End::Succeeds, 1, 0)]
    {
        service.admin.rerun(&lease(), None, "2027-03-20", "why").await.unwrap();
        debits.work(&service, &work, end).await;
        assert_eq!((debits.take().len(), service.listed().await.len()), (count, listed));
        assert_eq!(service.db.int(RECORDS).await, listed as i64);
    }
}

/// The trigger only starts the period's next attempt, so there is nothing to dismiss.
async fn a_failed_trigger_leaves_its_period_to_the_schedule<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let work = daily().backoff(HOUR, HOUR);
    debits.work(&service, &work, End::Fails).await;
    service.wait(HOUR * 2).await;
    debits.work(&service, &work, End::FailsWithoutSteps).await;
    service.admin.trigger(&lease(), None, "why").await.unwrap();
    debits.work(&service, &work, End::Fails).await;
    service.wait(HOUR * 2).await;
    assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 0);
    debits.work(&service, &work, End::Succeeds).await;
    assert_eq!((debits.take().len(), service.status(LEASE).await.0), (1, Health::Ok));
}

async fn a_newer_generation_leaves_replaced_steps_to_pruning<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    for (generation, key) in (1..).zip(["a", "a", "b", "a"]) {
        let job = debits.job::<D>(LEASE, Work::once(key), End::Fails).generation(generation);
        service.fence.run(job).await.unwrap_err();
    }
    assert_eq!(debits.take(), ["a", "b"]);
    for (days, records) in [(29, 2), (100, 1)] {
        service.wait(DAY * days).await;
        service.fence.prune().await.unwrap();
        assert_eq!((service.db.int(RECORDS).await, service.listed().await.len()), (records, 1));
    }
}

async fn records_do_not_outlive_their_completion_record<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let fence =
        service.db.builder(service.pool.clone()).forget_done_after(DAY).build().await.unwrap();
    let pay = |end| fence.run(debits.job::<D>(LEASE, Work::once("a"), end));
    pay(End::Fails).await.unwrap_err();
    pay(End::SucceedsWithoutSteps).await.unwrap();
    service.wait(DAY * 2).await;
    fence.prune().await.unwrap();
    pay(End::Succeeds).await.unwrap();
    assert_eq!(debits.take(), ["a"; 2]);
}

async fn a_job_that_is_retired_before_its_first_step_stays_monitored<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    debits.work(&service, &daily().name("sync"), End::Fails).await;
    service.wait(HOUR * 2).await;
    let mut other = service.db.session("other").await;
    let job = job(LEASE, |ctx| {
        Box::pin(async move {
            // As when its tenant leaves.
            other.ok("UPDATE fenced_job_schedules SET state = 'left'").await;
            ctx.step("debit", async |_| anyhow::Ok(())).await?;
            Err::<(), _>(anyhow::anyhow!("closed"))
        })
    });
    service.fence.run(job.work(daily().name("sync"))).await.unwrap_err();
    service.wait(HOUR).await;
    assert_eq!(service.listed().await.len(), 1);
    assert!(service.status(LEASE).await.0 <= Health::Overdue);
}

/// A deploy stops the job after its 46th batch, and the next replica starts days later.
async fn an_occurrence_with_batches_is_not_missed<D: Settable>(db: D) {
    let (mut service, batches) = (Service::new(db).await, Arc::new(Mutex::new(Vec::new())));
    let reached = Arc::new(Notify::new());
    let backfill = |stops_at: u32| -> Bill<D> {
        let (batches, reached) = (batches.clone(), reached.clone());
        let job = job(LEASE, move |ctx| {
            Box::pin(async move {
                let day = ctx.work_key().unwrap()[5..10].to_owned();
                let rows = ctx.batches("rows", 0, async |_, done: u32| {
                    if done == stops_at {
                        reached.notify_one();
                        pending::<()>().await;
                    }
                    batches.lock().unwrap().push((day.clone(), done));
                    anyhow::Ok((done < 49).then_some(done + 1))
                });
                rows.await.map(drop)
            })
        });
        job.work(daily())
    };
    service.work(&daily()).await;
    service.wait(HOUR * 2).await;
    let mut replica = service.scheduler().job(|| backfill(46)).stepped();
    tokio::join!(replica.step(), async {
        reached.notified().await;
        service.fence.shutdown(Duration::ZERO).await;
    });
    drop(replica);

    service.restart().await;
    service.wait(DAY * 2).await;
    let mut replica = service.scheduler().job(|| backfill(u32::MAX)).stepped();
    for _ in 0..2 {
        replica.step().await;
    }
    let expected = ["03-20", "03-22"].map(|day| Vec::from_iter((0..50).map(|it| (day.into(), it))));
    assert_eq!(*batches.lock().unwrap(), expected.concat());
    assert_eq!((service.listed().await.len(), service.status(LEASE).await.0), (0, Health::Ok));
}

async fn a_stale_owners_first_step_changes_nothing<D: Settable>(db: D) {
    let (service, work) =
        (Service::new(db).await, Work::once("pay").required(false).max_attempts(5));
    let [started, replaced] = [(); 2].map(|()| Arc::new(Notify::new()));
    let (start, replacement) = (started.clone(), replaced.clone());
    let stale: Bill<D> = job(LEASE, move |ctx| {
        Box::pin(async move {
            start.notify_one();
            replacement.notified().await;
            ctx.step("debit", async |_| anyhow::Ok(())).await
        })
    });
    let other = service.db.builder(service.pool.clone()).build().await.unwrap();
    let row =
        async || service.db.sql("SELECT required, has_steps, version FROM fenced_job_work").await;
    let (ran, before) = tokio::join!(service.fence.run(stale.work(work.clone())), async {
        started.notified().await;
        service.wait(DAY * 2).await;
        service.fail(Some("declined"));
        assert!(matches!(other.run(service.job(LEASE, work.clone())).await, Err(RunError::Job(_))));
        let before = row().await.values;
        replaced.notify_one();
        before
    });
    assert!(matches!(ran, Err(RunError::Lost { .. })), "{ran:?}");
    service.fence.released().await;
    assert_eq!((row().await.values, service.db.int(RECORDS).await), (before, 0));
    service.wait(DAY).await;
    assert_eq!(service.listed().await, [""; 0]);
}
