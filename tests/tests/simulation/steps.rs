//! Work that has used steps is required, and its records end with it.

use std::sync::{Arc, Mutex};

use fence_runtime::{
    Work,
    admin::{Health, Selector},
};
use fence_tests::{conformance, jobs::job, parked::HOUR};

use crate::{
    clock::Settable,
    service::{Bill, DAY, LEASE, Service, daily, lease},
};

conformance! { on postgres, sqlite, mysql, mariadb:
    once_work_with_steps_is_listed_until_dismissed,
    an_optional_period_with_steps_is_listed_and_resumed,
    a_rerun_that_stops_half_way_is_listed_and_resumed,
    a_dismissed_rerun_starts_afresh,
    dismissing_a_rerun_deletes_its_pending_requests,
    a_newer_generation_leaves_replaced_steps_to_pruning,
    records_do_not_outlive_their_completion_record,
    a_job_that_is_retired_before_its_first_step_stays_monitored,
    a_dismissed_trigger_leaves_the_steps_of_its_period,
    a_dismissed_rerun_of_an_earlier_period_leaves_no_records,
    a_dismissed_period_whose_rerun_is_dismissed_is_ok,
    a_damaged_checkpoint_keeps_the_steps_of_its_period,
    a_dismissed_rerun_does_not_hide_one_that_failed_earlier,
    a_rerun_that_is_deleted_while_it_closes_is_not_given_up,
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
    for (fence, key) in [(&service.fence, "plain"), (&logged, "logged")] {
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
        assert_eq!((service.db.int(RECORDS).await, service.status(LEASE).await.0), (0, Health::Ok));
        pay(End::Succeeds).await.unwrap();
        assert_eq!(debits.take(), [key; 2]);
    }
}

async fn an_optional_period_with_steps_is_listed_and_resumed<D: Settable>(db: D) {
    let (service, debits, work) = (Service::new(db).await, Debits::default(), daily());
    for end in [End::Succeeds, End::Fails, End::FailsWithoutSteps, End::Fails, End::Succeeds] {
        debits.work(&service, &work, end).await;
        service.wait(DAY).await;
    }
    service.rewind(DAY).await;
    let listed = ["03-19 02:00..03-20 02:00", "03-21 02:00..03-22 02:00"];
    assert_eq!(
        service.listed().await,
        listed.map(|it| format!("{it} given_up x1 1 failed: closed"))
    );
    assert_eq!(debits.take().len(), 3);

    service.admin.dismiss(&lease(), None, Some("2027-03-22"), "why").await.unwrap();
    assert_eq!(service.db.int(RECORDS).await, 1);
    service.admin.retry(&Selector::all(), "why", |_| ()).await.unwrap();
    debits.work(&service, &work, End::Succeeds).await;
    assert_eq!((debits.take().len(), service.db.int(RECORDS).await), (0, 0));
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

/// The checkpoint shows a completed period as open until the schedule next changes.
async fn a_dismissed_rerun_starts_afresh<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let (work, key) = (daily().max_attempts(1), "2027-03-20T02:00:00");
    for _ in 0..2 {
        debits.work(&service, &work, End::SucceedsWithoutSteps).await;
        service.wait(HOUR * 2).await;
    }
    for _ in 0..2 {
        service.admin.rerun(&lease(), None, key, "why").await.unwrap();
        debits.work(&service, &work, End::Fails).await;
        assert_eq!(debits.take(), [key]);
        assert_eq!(service.status(LEASE).await.0, Health::GivenUp);
        assert_eq!(service.admin.dismiss(&lease(), None, Some(key), "why").await.unwrap(), 1);
        assert_eq!(service.status(LEASE).await.0, Health::Ok);
    }
    assert_eq!(service.db.int(RECORDS).await, 0);
}

/// A rerun has completed the period, and the schedule's latest attempt was for another.
async fn a_dismissed_rerun_of_an_earlier_period_leaves_no_records<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let (work, key) = (daily().catch_up(2).backoff(DAY * 9, DAY * 9), "2027-03-20T02:00:00");
    for wait in [HOUR * 2, DAY, HOUR] {
        debits.work(&service, &work, End::FailsWithoutSteps).await;
        service.wait(wait).await;
    }
    let schedule = "fenced_job_state WHERE unit = 'schedule'";
    service.db.sql(format!("CREATE TABLE earlier AS SELECT * FROM {schedule}")).await;
    for end in [End::SucceedsWithoutSteps, End::Fails] {
        service.admin.rerun(&lease(), None, key, "why").await.unwrap();
        debits.work(&service, &work, end).await;
    }
    // More completions than a plan reads, as of another job on the lease.
    let later = "
        INSERT INTO fenced_job_done (lease_name, work_key, fence_token, done_at, kept_until)
        WITH RECURSIVE m (n) AS (SELECT 1000 UNION SELECT n + 1 FROM m WHERE n < 1200)
        SELECT lease_name, concat('2027-03-20T03:00:00+', n), fence_token, done_at, kept_until
        FROM m, fenced_job_done WHERE work_key = '2027-03-20T02:00:00'";
    assert_eq!(service.db.sql(later).await.rows, 201);
    // As if the replica had stopped before it stored the completion in the checkpoint.
    let restore = "INSERT INTO fenced_job_state SELECT * FROM earlier";
    service.db.sql(format!("DELETE FROM {schedule}; {restore}")).await;
    service.wait(DAY * 10).await;
    assert_eq!(service.admin.dismiss(&lease(), None, Some(key), "why").await.unwrap(), 1);
    assert_eq!((debits.take(), service.db.int(RECORDS).await), (vec![key.to_owned()], 0));
}

/// They were meant to continue its steps, and would repeat them.
async fn dismissing_a_rerun_deletes_its_pending_requests<D: Settable>(db: D) {
    let (service, debits, lease) = (Service::new(db).await, Debits::default(), &lease());
    let (work, key) = (daily().max_attempts(1), "2027-03-20T02:00:00");
    for _ in 0..2 {
        debits.work(&service, &work, End::SucceedsWithoutSteps).await;
        service.wait(HOUR * 2).await;
    }
    let rerun = async || service.admin.rerun(lease, None, key, "why").await.unwrap();
    let dismiss = async || service.admin.dismiss(lease, None, Some(key), "why").await.unwrap();
    rerun().await;
    debits.work(&service, &work, End::Fails).await;
    rerun().await;
    assert_eq!(dismiss().await, 1);
    debits.work(&service, &work, End::Succeeds).await;
    assert_eq!(debits.take(), [key]);

    // A request that waits for its retry must not stand in for a new one.
    let work = daily().backoff(HOUR, HOUR);
    rerun().await;
    debits.work(&service, &work, End::Fails).await;
    service.wait(HOUR * 2).await;
    assert_eq!(dismiss().await, 1);
    rerun().await;
    debits.work(&service, &work, End::Succeeds).await;
    assert_eq!((debits.take().len(), service.db.int(RECORDS).await), (2, 0));
}

async fn a_dismissed_period_whose_rerun_is_dismissed_is_ok<D: Settable>(db: D) {
    let (service, debits, lease) = (Service::new(db).await, Debits::default(), &lease());
    let (work, key) = (daily().max_attempts(1), "2027-03-20T02:00:00");
    debits.work(&service, &work, End::Fails).await;
    service.wait(HOUR * 2).await;
    for is_rerun in [false, true] {
        if is_rerun {
            service.admin.rerun(lease, None, key, "why").await.unwrap();
        }
        debits.work(&service, &work, End::Fails).await;
        assert_eq!(service.status(LEASE).await.0, Health::GivenUp);
        assert_eq!(service.admin.dismiss(lease, None, None, "why").await.unwrap(), 1);
        assert_eq!(service.status(LEASE).await.0, Health::Ok);
    }
}

async fn a_dismissed_rerun_does_not_hide_one_that_failed_earlier<D: Settable>(db: D) {
    let (service, debits, lease) = (Service::new(db).await, Debits::default(), &lease());
    let (work, keys) = (daily().max_attempts(1), ["2027-03-20T02:00:00", "2027-03-21T02:00:00"]);
    for wait in [HOUR * 2, DAY, HOUR] {
        debits.work(&service, &work, End::SucceedsWithoutSteps).await;
        service.wait(wait).await;
    }
    for (key, end) in keys.into_iter().zip([End::FailsWithoutSteps, End::Fails]) {
        service.admin.rerun(lease, None, key, "why").await.unwrap();
        debits.work(&service, &work, end).await;
    }
    assert_eq!(service.admin.dismiss(lease, None, None, "why").await.unwrap(), 1);
    let report = service.admin.lease(lease).await.unwrap().unwrap();
    let given_up = Vec::from_iter(report.jobs.iter().map(|job| job.given_up.as_deref()));
    assert_eq!((report.health, given_up), (Health::GivenUp, vec![Some(keys[0])]));
}

async fn a_rerun_that_is_deleted_while_it_closes_is_not_given_up<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let work = daily().max_attempts(1);
    for _ in 0..2 {
        debits.work(&service, &work, End::SucceedsWithoutSteps).await;
        service.wait(HOUR * 2).await;
    }
    // As a dismissal that commits after the scheduler has read the request.
    let trigger = "CREATE TRIGGER dismiss AFTER DELETE ON fenced_job_state FOR EACH ROW";
    let delete = "DELETE FROM fenced_job_requests WHERE old.unit LIKE 'request/%'";
    let dismiss = match D::NAME {
        "postgres" => format!(
            "CREATE FUNCTION dismiss() RETURNS trigger LANGUAGE plpgsql
               AS $$ BEGIN {delete}; RETURN NULL; END $$;
             {trigger} EXECUTE FUNCTION dismiss()"
        ),
        _ => format!("{trigger} BEGIN {delete}; END"),
    };
    service.db.sql(dismiss).await;
    service.admin.rerun(&lease(), None, "2027-03-20", "why").await.unwrap();
    debits.work(&service, &work, End::FailsWithoutSteps).await;
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_requests").await, 0);
    assert_eq!(service.status(LEASE).await.0, Health::Ok);
}

async fn a_damaged_checkpoint_keeps_the_steps_of_its_period<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let work = daily().backoff(HOUR, HOUR);
    debits.work(&service, &work, End::Fails).await;
    service.wait(HOUR * 2).await;
    debits.work(&service, &work, End::Fails).await;
    service.admin.trigger(&lease(), None, "why").await.unwrap();
    debits.work(&service, &work, End::Fails).await;
    service.wait(HOUR * 2).await;
    let damage = "UPDATE fenced_job_state SET checkpoint = 'open x' WHERE unit = 'schedule'";
    service.db.sql(damage).await;
    let error = service.admin.dismiss(&lease(), None, None, "why").await.unwrap_err();
    assert!(error.to_string().contains("is damaged"), "{error}");
    assert_eq!(service.db.int(RECORDS).await, 1);
}

async fn a_dismissed_trigger_leaves_the_steps_of_its_period<D: Settable>(db: D) {
    let (service, debits) = (Service::new(db).await, Debits::default());
    let work = daily().backoff(HOUR, HOUR);
    debits.work(&service, &work, End::Fails).await;
    service.wait(HOUR * 2).await;
    debits.work(&service, &work, End::FailsWithoutSteps).await;
    service.admin.trigger(&lease(), None, "why").await.unwrap();
    debits.work(&service, &work, End::Fails).await;
    service.wait(HOUR * 2).await;
    assert_eq!(service.admin.dismiss(&lease(), None, None, "why").await.unwrap(), 1);
    // The period is given up without a further step, and has become required.
    service.wait(DAY).await;
    debits.work(&service, &work, End::SucceedsWithoutSteps).await;
    assert_eq!(service.admin.retry(&Selector::all(), "why", |_| ()).await.unwrap().requested, 1);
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
    // Each table has its own pass in the background.
    service.db.sql("DELETE FROM fenced_job_state").await;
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
            other.ok("UPDATE fenced_job_state SET next_at = NULL").await;
            ctx.step("debit", async |_| anyhow::Ok(())).await?;
            Err::<(), _>(anyhow::anyhow!("closed"))
        })
    });
    service.fence.run(job.work(daily().name("sync"))).await.unwrap_err();
    service.wait(HOUR).await;
    assert_eq!(service.status(LEASE).await.0, Health::Overdue);
}
