//! Retrying, dismissing and retiring on many leases at once.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fence_runtime::{
    ErrorKind, Work,
    admin::{Health, HistoryOutcome, HistoryQuery, Obstacle, Selector, UnfinishedQuery},
};
use fence_tests::{conformance, jobs::job, parked::HOUR, stepper::Gate};

use crate::{
    clock::Settable,
    service::{DAY, LEASE, REQUESTS, Service, bill, billing, daily, lease},
    world::START,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    two_operators_retry_each_period_once,
    parts_of_ranges_are_listed_retried_and_dismissed,
    what_no_scheduler_would_run_says_so,
    a_job_is_retired_on_all_its_leases,
    a_renamed_job_retries_the_work_of_its_old_name,
    a_completion_record_wins_over_a_pending_retry,
    a_dismissal_spares_what_the_operator_has_not_seen,
    an_unknown_name_changes_nothing,
    a_trigger_goes_before_retries,
    a_request_that_another_replica_ends_delays_no_occurrence,
}

const FIRST: &str = "03-19 02:00..03-20 02:00";
const SECOND: &str = "03-20 02:00..03-21 02:00";

/// Hours after 03-20 00:30.
fn time(hours: u32) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(START.unsigned_abs()) + HOUR * hours
}

impl<D: Settable> Service<D> {
    async fn total(&self, selector: Selector) -> u64 {
        let page =
            self.admin.unfinished(&UnfinishedQuery::from(selector).limit(1000)).await.unwrap();
        assert_eq!(page.work.iter().map(|it| it.count).sum::<u64>(), page.total);
        page.total
    }

    async fn recorded(&self, outcome: HistoryOutcome) -> usize {
        let query = HistoryQuery::new().outcomes(&[outcome]).limit(1000);
        self.admin.history(&query).await.unwrap().entries.len()
    }
}

async fn two_operators_retry_each_period_once<D: Settable>(db: D) {
    let (service, all) = (Service::after_outage(db).await, &bill());
    let admin = &service.admin;
    let errors = admin.unfinished_summary(all).await.unwrap().errors;
    let errors = Vec::from_iter(errors.iter().map(|it| (it.count, it.error.as_deref())));
    assert_eq!(errors, [(6, Some("failed: 503 for order 10001"))]);

    // It fails again, and stays listed.
    service.fail(Some("404"));
    assert_eq!(admin.retry(&bill().at(time(2)), "too early", |_| ()).await.unwrap().requested, 3);
    service.work_for(3, &billing()).await;
    assert_eq!(admin.pending_retries(all).await.unwrap().total, 0);
    assert_eq!(admin.unfinished_summary(all).await.unwrap().errors.len(), 2);

    service.fail(None);
    tokio::try_join!(admin.retry(all, "one", |_| ()), admin.retry(all, "other", |_| ())).unwrap();
    service.wait(HOUR).await;
    let third = admin.retry(all, "third", |_| ()).await.unwrap();
    assert_eq!((third.requested, third.already_pending), (0, 6));
    assert_eq!(admin.pending_retries(&bill().key_prefix("2027-03-20")).await.unwrap().total, 3);
    let logged = service.recorded(HistoryOutcome::Retry).await;
    assert!((3 + 6..=3 + 12).contains(&logged), "{logged}");

    service.work_for(1, &billing()).await;
    assert_eq!(service.billed(), [FIRST, SECOND], "oldest first");
    let work = billing();
    tokio::join!(service.work_for(3, &work), service.work_for(3, &work));
    assert_eq!(admin.retry(all, "again", |_| ()).await.unwrap().requested, 0);
    service.work_for(3, &billing()).await;
    let mut billed = service.billed();
    billed.sort();
    assert_eq!(billed, [FIRST, FIRST, SECOND, SECOND]);
    let job = service.summary().await;
    assert_eq!((job.health, job.unfinished, job.requests), (Health::Ok, 0, 0));
}

async fn a_completion_record_wins_over_a_pending_retry<D: Settable>(db: D) {
    let service = Service::after_outage(db).await;
    service.admin.retry(&bill(), "why", |_| ()).await.unwrap();
    let second = "fenced_job_work WHERE work_key = '2027-03-21T02:00:00'";
    service.db.sql(format!("CREATE TABLE late AS SELECT * FROM {second}")).await;
    let first = bill().at(time(0));
    assert_eq!(service.admin.dismiss_selected(&first, "why", |_| ()).await.unwrap(), 3);
    service.work_for(3, &billing()).await;
    assert_eq!(service.billed(), [SECOND; 3]);
    // As if the rows had been stored after the work was completed.
    assert_eq!(service.db.sql("INSERT INTO fenced_job_work SELECT * FROM late").await.rows, 3);
    assert_eq!(service.total(bill()).await, 0);
    service.work_for(3, &billing()).await;
    assert_eq!((service.billed().len(), service.summary().await.requests), (0, 0));
}

async fn parts_of_ranges_are_listed_retried_and_dismissed<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let (admin, work) =
        (&service.admin, Work::cron("0 * * * *", "UTC").name("bill").required(true));
    service.work_for(2, &work).await;
    service.wait(DAY * 10).await;
    service.work_for(2, &work).await;
    service.billed();
    assert_eq!(service.total(bill()).await, 2 * 239);
    assert_eq!(service.total(bill().key_prefix("2027-03-22")).await, 2 * 24);
    assert_eq!(service.total(bill().key_prefix("2027-03-22T1").prefix("t1")).await, 10);
    assert_eq!(service.total(bill().at(time(30))).await, 2);
    assert_eq!(service.total(bill().at(time(300))).await, 0);

    let (day, mut seen) = (bill().key_prefix("2027-03-22"), 0);
    assert_eq!(admin.dismiss_selected(&day, "holiday", |done| seen = done).await.unwrap(), 48);
    assert_eq!((seen, service.total(day).await, service.total(bill()).await), (48, 0, 2 * 215));
    let entry = admin.history(&HistoryQuery::new()).await.unwrap().entries.remove(0);
    assert_eq!(entry.work_key.unwrap(), "2027-03-22T00:00:00");
    assert_eq!(entry.detail.unwrap(), "24 periods, through 2027-03-22T23:00:00: holiday");

    // One has a completion record, which wins over its range.
    let record = "SELECT lease_name, '2027-03-21T23:00:00', fence_token, done_at, kept_until \
                  FROM fenced_job_done WHERE lease_name = 't0'";
    let columns = "lease_name, work_key, fence_token, done_at, kept_until";
    service.db.sql(format!("INSERT INTO fenced_job_done ({columns}) {record} LIMIT 1")).await;
    let evening = bill().key_prefix("2027-03-21T2").prefix("t0");
    assert_eq!(admin.retry(&evening, "why", |_| ()).await.unwrap().requested, 3);
    service.work_for(2, &work).await;
    let billed = service.billed();
    assert_eq!((billed.len(), &*billed[0]), (3, "03-21 19:00..03-21 20:00"));
    assert_eq!(service.total(bill()).await, 2 * 215 - 4);
    // More than one batch.
    assert_eq!(admin.retry(&bill(), "why", |_| ()).await.unwrap().requested, 2 * 215 - 4);
    // Another job has a request whose key is among them.
    let sync = Work::cron("30 5 25 * *", "UTC").name("sync").starts("2027-03-25");
    let other = service.db.builder(service.pool.clone()).build().await.unwrap();
    other.run(service.job("t1", sync)).await.unwrap();
    admin.rerun(&"t1".parse().unwrap(), Some("sync"), "2027-03-25T05:30", "why").await.unwrap();
    assert_eq!(admin.dismiss_selected(&bill(), "why", |_| ()).await.unwrap(), 2 * 215 - 4);
    assert_eq!(service.summary().await.requests, 0);
    assert_eq!(service.db.int(REQUESTS).await, 1);
}

async fn a_dismissal_spares_what_the_operator_has_not_seen<D: Settable>(db: D) {
    let service = Service::after_outage(db).await;
    let seen = service.admin.unfinished_summary(&bill()).await.unwrap();
    service.fail(Some("a new outage"));
    service.wait(DAY).await;
    service.work_for(3, &billing()).await;
    let confirmed = bill().as_of(seen.now);
    assert_eq!(service.admin.dismiss_selected(&confirmed, "why", |_| ()).await.unwrap(), 6);
    assert_eq!(
        (service.total(bill()).await, service.recorded(HistoryOutcome::Dismiss).await),
        (3, 6)
    );
}

async fn what_no_scheduler_would_run_says_so<D: Settable>(db: D) {
    let (service, all) = (Service::after_outage(db).await, &Selector::all());
    let (admin, fence) = (&service.admin, &service.fence);
    admin.retire(&"t0".parse().unwrap(), None, "why").await.unwrap();
    admin.pause(&"t1".parse().unwrap(), "why").await.unwrap();
    service.fail(Some("no funds"));
    fence.run(service.job("payout", Work::once("7").max_attempts(1))).await.unwrap_err();
    let direct = Work::every(DAY, Duration::ZERO).required(true).max_attempts(1);
    fence.run(service.job("direct", direct.clone())).await.unwrap_err();
    service.fail(None);
    service.wait(DAY).await;
    fence.run(service.job("direct", direct.clone())).await.unwrap();

    let retried = admin.retry(all, "why", |_| ()).await.unwrap();
    use Obstacle::{NoScheduler, Once, Paused, Retired};
    let expected = [(Once, 1), (Retired, 2), (NoScheduler, 1), (Paused, 2)].into();
    assert_eq!((retried.requested, &retried.obstacles), (5, &expected));
    assert_eq!(admin.unfinished_summary(all).await.unwrap().obstacles, expected);
    let pending = admin.pending_retries(all).await.unwrap();
    assert_eq!((pending.total, pending.blocked, pending.active), (5, 3, 0));

    // The job moves to a scheduler. A later `run` does not hide that.
    service.scheduler().job(|| service.job("direct", direct.clone())).stepped().step().await;
    service.wait(DAY).await;
    fence.run(service.job("direct", direct)).await.unwrap();
    let job = admin.lease(&"direct".parse().unwrap()).await.unwrap().unwrap().jobs.remove(0);
    assert_eq!(job.obstacle, None);
}

async fn a_job_is_retired_on_all_its_leases<D: Settable>(db: D) {
    let service = Service::after_outage(db).await;
    let admin = &service.admin;
    // Its given-up work would make a single `retire` keep the schedule.
    let cache = Work::every(DAY, Duration::ZERO).name("cache").max_attempts(1);
    service.fail(Some("no funds"));
    service.work_for(2, &cache).await;
    let once = Work::once("refund").name("bill").max_attempts(1);
    service.fence.run(service.job("payout", once)).await.unwrap_err();

    for (selector, leases) in [(bill(), 3), (bill(), 0), (Selector::all().job("cache"), 2)] {
        assert_eq!(admin.retire_selected(&selector, "why", |_| ()).await.unwrap(), leases);
    }
    service.wait(DAY * 3).await;
    let jobs = admin.jobs(&Selector::all()).await.unwrap().jobs;
    let jobs =
        Vec::from_iter(jobs.iter().map(|it| (it.health, it.retired, it.late, it.unfinished)));
    assert_eq!(jobs, [(Health::GivenUp, 3, 0, 7), (Health::Ok, 2, 0, 0)]);
    assert_eq!(service.recorded(HistoryOutcome::Retire).await, 5);
}

async fn an_unknown_name_changes_nothing<D: Settable>(db: D) {
    let service = Service::after_outage(db).await;
    let (admin, all) = (&service.admin, Selector::all);
    let lease = "t7".parse().unwrap();
    for selector in [&all().job("bil"), &all().job(""), &bill().lease(&lease), &bill().prefix("x")]
    {
        let errors = [
            admin.retry(selector, "why", |_| ()).await.unwrap_err(),
            admin.dismiss_selected(selector, "why", |_| ()).await.unwrap_err(),
            admin.retire_selected(selector, "why", |_| ()).await.unwrap_err(),
        ];
        assert_eq!(errors.map(|error| error.kind()), [ErrorKind::Config; 3]);
    }
    admin.retire_selected(&bill().key("k"), "why", |_| ()).await.unwrap_err();
    admin.pause_job("", "it would be the pause of everything").await.unwrap_err();
    admin.pause_unknown_job("", "why").await.unwrap_err();
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_history").await, 0);
}

async fn a_trigger_goes_before_retries<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let work = Work::cron("0 * * * *", "UTC").name("bill").catch_up(1);
    service.work_for(2, &work).await;
    service.wait(DAY * 10).await;
    service.work_for(2, &work).await;
    assert!(service.admin.retry(&bill(), "why", |_| ()).await.unwrap().requested > 400);
    service.wait(Duration::from_secs(1)).await;
    service.admin.rerun(&"t1".parse().unwrap(), None, "2027-03-30T00", "why").await.unwrap();
    service.billed();
    let job = |tenant| service.job(&format!("t{tenant}"), work.clone());
    let replica = service.scheduler().concurrency(1).each(async || anyhow::Ok(0..2), job);
    replica.stepped().step().await;
    assert_eq!(service.billed()[0], "03-29 23:00..03-30 00:00");
}

/// The third tenant is not listed by the new release.
async fn a_renamed_job_retries_the_work_of_its_old_name<D: Settable>(db: D) {
    let mut service = Service::after_outage(db).await;
    service.restart().await;
    let (admin, renamed) = (&service.admin, billing().name("invoice"));
    service.work_for(2, &renamed).await;
    assert_eq!(service.retire_name("bill").await, 1);

    service.fail(Some("under the new name"));
    admin.retry(&bill().prefix("t1").at(time(0)), "why", |_| ()).await.unwrap();
    service.work_for(2, &renamed).await;
    assert!(service.listed().await[2].ends_with("x1 2 failed: under the new name"));
    let new = admin.jobs(&Selector::all().job("invoice")).await.unwrap().jobs.remove(0);
    assert_eq!((new.health, new.unfinished), (Health::GivenUp, 4));

    service.fail(None);
    let retried = admin.retry(&bill(), "why", |_| ()).await.unwrap();
    assert_eq!((retried.requested, retried.obstacles), (4, [(Obstacle::Retired, 2)].into()));
    admin.dismiss_selected(&bill().prefix("t1").at(time(0)), "why", |_| ()).await.unwrap();
    assert_eq!(admin.pending_retries(&bill()).await.unwrap().total, 3);
    for _ in 0..2 {
        service.work_for(2, &renamed).await;
        assert_eq!(admin.retry(&bill(), "again", |_| ()).await.unwrap().requested, 0);
    }
    let mut billed = service.billed();
    billed.sort();
    assert_eq!(billed, [FIRST, SECOND, SECOND]);
    assert_eq!(
        (service.total(Selector::all()).await, service.status("t0").await.0),
        (2, Health::Ok)
    );
}

/// The request has found the lease held, and so has the first place in the lease's queue.
async fn a_request_that_another_replica_ends_delays_no_occurrence<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    let work = daily().name("bill");
    service.work(&work).await;
    service.admin.trigger(&lease(), None, "why").await.unwrap();
    let other = service.fence.clone();
    service.restart().await;
    let mut replica = service.scheduler().job(|| service.job(LEASE, work.clone())).stepped();

    let gate = Gate::new("the holder");
    let held = gate.clone();
    let holder = job(LEASE, |_| {
        Box::pin(async move {
            held.stop().await;
            anyhow::Ok(())
        })
    });
    let (ran, ()) = tokio::join!(other.run(holder), async {
        gate.reached().await;
        replica.step().await;
        gate.open();
    });
    ran.unwrap();
    other.released().await;
    other.scheduler().job(|| service.job(LEASE, work.clone())).stepped().step().await;
    other.released().await;
    assert_eq!(service.db.int(REQUESTS).await, 0);

    service.wait(2 * HOUR).await;
    replica.step().await;
    assert_eq!(service.billed(), [FIRST]);
}
