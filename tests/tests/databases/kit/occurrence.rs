//! Jobs with a schedule.

use std::{
    sync::Mutex,
    time::{Duration, UNIX_EPOCH},
};

use fence_runtime::{
    Backend, Work, fenced_job,
    testing::{Point, occurrence},
};
use fence_tests::{conformance, jobs::token_of};

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_chosen_occurrence_runs_once,
    a_missing_occurrence_is_an_error,
    every_explored_run_has_the_same_period,
    the_successor_of_a_takeover_has_the_period,
}

/// The month and the attempt of each run.
type Runs = Mutex<Vec<(String, Option<u32>)>>;

#[fenced_job(lease = "bill", cron = "@monthly", tz = "Asia/Tokyo", catch_up = 2, max_attempts = 2)]
async fn bill<DB: Backend>(ctx: &FenceCtx<DB>, runs: &Runs) -> Result<(), Error> {
    let month = ctx.period()?.previous_local().strftime("%Y-%m").to_string();
    runs.lock().unwrap().push((month, ctx.attempt()));
    ctx.complete(async |_| Ok(())).await
}

async fn a_chosen_occurrence_runs_once<D: TestDb>(db: D) {
    let fence = db.fence().await;
    let berlin = |expression| Work::cron(expression, "Europe/Berlin");
    let daily = Work::every(Duration::from_hours(24), Duration::from_hours(3));
    for (work, when, key, minutes) in [
        (berlin("30 2 * * *"), "2027-03-28", "2027-03-28T02:30:00", [1410, 1410]),
        (berlin("45 1,2 * * *"), "2027-03-28T02:45", "2027-03-28T02:45:00", [15, 1365]),
        (berlin("@hourly"), "2027-10-31T02:00:00+2", "2027-10-31T02:00:00+2", [60, 60]),
        (daily, "2020-02", "2020-02-01T03:00:00Z/P1D", [1440, 1440]),
    ] {
        let run = || {
            let job = job::<D::Db, _, Error>(LEASE, |ctx| {
                Box::pin(async { Ok((ctx.work_key().unwrap().to_owned(), ctx.period()?)) })
            });
            fence.run(occurrence(job.work(work.clone()), when))
        };
        let (found, period) = run().await.unwrap();
        let [previous, at, next] = [period.previous(), period.at(), period.next()]
            .map(|time| time.duration_since(UNIX_EPOCH).unwrap().as_secs() / 60);
        assert_eq!((&*found, [at - previous, next - at]), (key, minutes));
        assert!(run().await.unwrap_err().is_done());
    }
}

async fn a_missing_occurrence_is_an_error<D: TestDb>(db: D) {
    let fence = db.fence().await;
    for (work, when, expected) in [
        (Work::cron("@monthly", "UTC"), "2027-04-02", "the next one is \"2027-05-01T00:00:00\""),
        (Work::cron("@monthly", "UTC"), "März", "write a local time"),
        (Work::cron("0 0 30 2 *", "UTC"), "2027", "never fires"),
        (Work::once("a"), "2027", "requires a job with `cron` or `every`"),
    ] {
        let error = fence.run(occurrence(token_of(LEASE).work(work), when)).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

async fn every_explored_run_has_the_same_period<D: TestDb>(db: D) {
    let (fence, nothing) = (db.fence().await, async || Ok(()));
    let (chosen, latest) = (Runs::default(), Runs::default());
    let april = || occurrence(bill(&chosen), "2020-04");
    testing::explore(&fence, nothing, april, nothing).await.unwrap();
    testing::explore(&fence, nothing, || bill(&latest), nothing).await.unwrap();
    assert_eq!(chosen.lock().unwrap()[0].0, "2020-03");
    for mut runs in [chosen, latest].map(|runs| runs.into_inner().unwrap()) {
        runs.sort();
        runs.dedup();
        assert_eq!(runs, [1, 2].map(|attempt| (runs[0].0.clone(), Some(attempt))));
    }
}

async fn the_successor_of_a_takeover_has_the_period<D: TestDb>(db: D) {
    let (fence, runs, point) = (db.fence().await, Runs::default(), Point::BeforeTransaction(1));
    let unwrapped = testing::takeover(&fence, bill(&runs), point, async {}).await.unwrap_err();
    assert!(unwrapped.to_string().contains("`testing::occurrence`"), "{unwrapped}");
    let april = || occurrence(bill(&runs), "2127-04-01");
    let (old, new) = testing::takeover(&fence, april(), point, fence.run(april())).await.unwrap();
    assert!(old.unwrap_err().is_lost() && new.is_ok());
    assert_eq!(*runs.lock().unwrap(), [1, 2].map(|attempt| ("2127-03".into(), Some(attempt))));
}
