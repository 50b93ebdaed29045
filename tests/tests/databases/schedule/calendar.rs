//! Which occurrences run after downtime, a schedule edit or a jump of the clock.

use fence_runtime::RunError;
use fence_tests::{conformance, log};
use tracing::Level;

use super::{
    clock::{Clock, Settable},
    *,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_new_cron_job_waits_for_its_first_occurrence,
    catch_up_runs_the_oldest_first_and_records_the_rest,
    skips_are_reported_by_their_times,
    skips_are_reported_by_their_times_after_a_failure,
    the_latest_skip_stays_if_a_trigger_has_recorded_it,
    a_moved_job_neither_repeats_a_day_nor_leaves_a_gap,
    an_edit_that_adds_occurrences_runs_them,
    random_edits_and_failures_bill_no_hour_twice,
    an_upgrade_continues_after_the_newest_completion_record,
    a_clock_that_was_ahead_stops_no_job,
    pruning_while_the_clock_is_ahead_repeats_no_work,
    a_clock_that_is_behind_repeats_no_work,
    a_failing_occurrence_blocks_no_later_one,
    a_renamed_job_repeats_nothing,
    a_rollback_across_a_rename_and_an_edit_repeats_nothing,
    the_scheduler_follows_the_clock_back,
}

mod logs {
    use super::*;

    conformance! { on sqlite: a_skip_names_the_pause, work_that_crashed_is_not_called_failing }
}

const SKIPS: &str = "SELECT outcome, substr(work_key, 1, 13) FROM fenced_job_history \
                     WHERE fence_token = 0 ORDER BY work_key";
const LATEST_SKIP: &str = "SELECT substr(skipped_key, 1, 10) FROM fenced_job_schedules";

fn daily(hour: u32) -> Work {
    Work::cron(format!("0 {hour} * * *"), "UTC")
}

fn every_day(hour: u32) -> Work {
    Work::every(HOUR * 24, HOUR * hour)
}

struct Service<D: Settable> {
    db: D,
    clock: Clock<D>,
    fence: Fence<D::Db>,
    lease: String,
}

impl<D: Settable> Service<D> {
    async fn new(db: D) -> Self {
        log::capture();
        let clock = Clock::install(&db, "2027-01-01 00:00").await;
        Self { fence: clock.replica(&db, "a").await, db, clock, lease: log::lease("calendar") }
    }

    /// Runs all that is due at a time in 2027, and checks the periods as `month-day hour`.
    async fn at(&self, now: &str, work: Work, expected: &[&str]) {
        self.clock.set(&self.db, &format!("2027-{now}")).await;
        let skipped = loop {
            if let Err(error) = self.fence.run(writing::<D>(&self.lease, work.clone())).await {
                break error;
            }
        };
        assert!(matches!(skipped, RunError::Done(_) | RunError::NotDue(_)), "{skipped}");
        let hour = |second: &str| {
            jiff::Timestamp::from_second(second.parse().unwrap()).unwrap().strftime("%m-%d %H")
        };
        let periods = rows(&self.db, "SELECT since, through FROM effects").await;
        let periods = periods.iter().map(|row| row.split_once(' ').unwrap());
        let periods = periods.map(|(since, through)| format!("{}..{}", hour(since), hour(through)));
        assert_eq!(Vec::from_iter(periods), expected, "at {now}");
        self.db.sql("DELETE FROM effects").await;
    }

    fn logged(&self, level: Level, part: &str) -> usize {
        log::about(&self.lease)
            .iter()
            .filter(|it| !it.reports_blocking())
            .filter(|it| it.level == level && it.message.contains(part))
            .count()
    }
}

async fn a_new_cron_job_waits_for_its_first_occurrence<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let early = service.fence.run(writing::<D>(&service.lease, daily(2))).await;
    let Err(RunError::NotDue(early)) = early else { panic!("{early:?}") };
    assert_eq!(early.due_in, Some(HOUR * 2));
    service.at("01-01 01:55", daily(2), &[]).await;
    // The database remembers the registration.
    let service = Service { fence: service.clock.replica(&service.db, "b").await, ..service };
    service.at("01-01 23:00", daily(2), &["12-31 02..01-01 02"]).await;
    service.at("01-02 02:00", daily(2), &["01-01 02..01-02 02"]).await;
}

async fn catch_up_runs_the_oldest_first_and_records_the_rest<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, || daily(2).catch_up(1));
    service.at("01-01 00:00", work(), &[]).await;
    service.at("01-04 12:00", work(), &["01-02 02..01-03 02", "01-03 02..01-04 02"]).await;
    assert_eq!(rows(&service.db, SKIPS).await, ["skipped 2027-01-01T02", "skipped 2027-01-02T02"]);
    assert_eq!(service.logged(Level::WARN, "2 occurrences skipped"), 1);
    // Neither pruning nor a larger window brings them back.
    service.db.sql("DELETE FROM fenced_job_done").await;
    service.at("01-05 12:00", daily(2).catch_up(9), &["01-04 02..01-05 02"]).await;
    service.at("12-01 12:00", daily(2), &["11-30 02..12-01 02"]).await;
    let skips = rows(&service.db, SKIPS).await;
    assert_eq!((skips.len(), &*skips[2]), (103, "skipped 2027-01-06T02"));
}

async fn a_skip_names_the_pause<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let Service { db, clock, fence, lease } = &service;
    service.at("01-01 00:00", daily(2), &[]).await;
    service.at("01-01 03:00", daily(2), &["12-31 02..01-01 02"]).await;
    let name = lease.parse().unwrap();
    fence.admin().pause_unknown_lease(&name, "audit").await.unwrap();
    for day in 2..=4 {
        clock.set(db, &format!("2027-01-0{day} 03:00")).await;
        scheduler(fence).job(|| writing::<D>(lease, daily(2))).stepped().step().await;
    }
    assert_eq!(service.logged(Level::WARN, "skipped"), 2);
    assert_eq!(service.logged(Level::WARN, "because the job is paused"), 2);

    fence.admin().resume(&name, "why").await.unwrap();
    service.at("01-05 03:00", daily(2), &["01-04 02..01-05 02"]).await;
    assert_eq!(service.logged(Level::WARN, "skipped"), 3);
    assert_eq!(service.logged(Level::WARN, "because the job is paused"), 2);
}

async fn work_that_crashed_is_not_called_failing<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.at("01-01 00:00", daily(2), &[]).await;
    service.clock.set(&service.db, "2027-01-01 03:00").await;
    let hangs: TestJob<D> = job(&service.lease, |_| Box::pin(std::future::pending()));
    let _crashed = service.fence.start(hangs.work(daily(2))).await.unwrap();
    service.at("01-02 03:00", daily(2), &["01-01 02..01-02 02"]).await;
    let message = "work given up: it had not succeeded when a later one was due";
    assert_eq!(service.logged(Level::ERROR, message), 1);
}

/// A trigger would leave the missed occurrences of a required job to its next plan.
fn optional() -> Work {
    daily(2).catch_up(1).required(false)
}

/// January 1 and 2 are due, and only the first gets an attempt, so the second has a row. After four
/// days of downtime, January 2 to 4 are skipped.
async fn interrupt_catch_up<D: Settable>(db: D, job: fn(&str, Work) -> TestJob<D>) -> Service<D> {
    let service = Service::new(db).await;
    service.at("01-01 00:00", optional(), &[]).await;
    service.clock.set(&service.db, "2027-01-02 12:00").await;
    repeat_once::<D>(&service.fence, job(&service.lease, optional())).await;
    service.db.sql("DELETE FROM effects").await;
    service.clock.set(&service.db, "2027-01-06 12:00").await;
    service
}

async fn check_the_first_and_last_skip<D: Settable>(service: Service<D>) {
    let periods = ["01-04 02..01-05 02", "01-05 02..01-06 02"];
    service.at("01-06 12:00", optional(), &periods).await;
    let lines = log::about(&service.lease);
    let line = lines.iter().find(|it| it.message.contains("3 occurrences skipped")).unwrap();
    let days = ["first", "last"].map(|name| &line.field(name).unwrap()[..10]);
    assert_eq!(days, ["2027-01-02", "2027-01-04"]);
    assert_eq!(rows(&service.db, LATEST_SKIP).await, ["2027-01-04"]);
}

async fn skips_are_reported_by_their_times<D: Settable>(db: D) {
    check_the_first_and_last_skip(interrupt_catch_up(db, writing::<D>).await).await;
}

async fn skips_are_reported_by_their_times_after_a_failure<D: Settable>(db: D) {
    check_the_first_and_last_skip(interrupt_catch_up(db, failing::<D>).await).await;
}

async fn the_latest_skip_stays_if_a_trigger_has_recorded_it<D: Settable>(db: D) {
    let Service { db, fence, lease, .. } = &interrupt_catch_up(db, writing::<D>).await;
    fence.admin().trigger(&lease.parse().unwrap(), None, "now").await.unwrap();
    assert_eq!(rows(db, LATEST_SKIP).await, ["2027-01-04"]);
    fence.run(writing::<D>(lease, optional())).await.unwrap();
    assert_eq!(rows(db, SKIPS).await[0], "skipped 2027-01-02T02");
    assert_eq!(rows(db, LATEST_SKIP).await, ["2027-01-04"]);
}

async fn a_moved_job_neither_repeats_a_day_nor_leaves_a_gap<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    service.at("01-01 00:00", daily(2), &[]).await;
    for work in [daily, every_day] {
        let work = |hour| work(hour).catch_up(2);
        service.at("01-01 02:10", work(2), &["12-31 02..01-01 02"]).await;
        service.at("01-01 02:30", work(3), &[]).await;
        service.at("01-01 03:10", work(3), &[]).await;
        // An old replica is still running, and comes first.
        service.at("01-02 02:10", work(2), &["01-01 02..01-02 02"]).await;
        service.at("01-02 03:10", work(3), &[]).await;
        service.at("01-03 03:10", work(3), &["01-02 02..01-03 03"]).await;
        service.at("01-04 03:10", work(3), &["01-03 03..01-04 03"]).await;
        // Earlier, and across midnight.
        service.at("01-04 12:00", work(23), &[]).await;
        service.at("01-04 23:00", work(23), &["01-04 03..01-04 23"]).await;
        // Deployed between the new time and the old one.
        service.at("01-05 22:30", work(22), &["01-04 23..01-05 22"]).await;
        service.at("01-05 23:30", work(23), &[]).await;
        let skips = ["01T03", "02T03", "03T23", "05T23"].map(|it| format!("skipped 2027-01-{it}"));
        assert_eq!(rows(&service.db, SKIPS).await, skips);
        assert_eq!(service.logged(Level::WARN, "former schedule"), 4);
        service.db.sql("DELETE FROM fenced_job_history").await;
        service.lease = log::lease("every");
    }
    service.at("01-01 03:10", every_day(2), &["12-31 02..01-01 02"]).await;
    service.at("01-01 03:10", every_day(3), &[]).await;
    // Another name is another job.
    service.at("01-06 03:10", every_day(2).name("a"), &["01-05 02..01-06 02"]).await;
    service.at("01-06 03:10", every_day(3).name("b"), &["01-05 03..01-06 03"]).await;
}

async fn an_edit_that_adds_occurrences_runs_them<D: Settable>(db: D) {
    let (service, cron) = (Service::new(db).await, |text: &str| Work::cron(text, "UTC"));
    service.at("01-01 00:00", daily(9), &[]).await;
    service.at("01-01 09:00", daily(9), &["12-31 09..01-01 09"]).await;
    service.at("01-01 10:00", cron("0 9,12 * * *"), &[]).await;
    service.at("01-01 12:00", cron("0 9,12 * * *"), &["01-01 09..01-01 12"]).await;
    service.at("01-01 20:00", cron("0 0 3 * *"), &[]).await;
    service.at("01-03 00:00", cron("0 0 3 * *"), &["01-01 12..01-03 00"]).await;
    // An edit makes nothing in the past due.
    service.at("01-06 12:00", daily(0), &[]).await;
    service.at("01-07 00:00", daily(0), &["01-03 00..01-07 00"]).await;
    assert!(rows(&service.db, SKIPS).await.is_empty());
}

async fn an_upgrade_continues_after_the_newest_completion_record<D: Settable>(db: D) {
    let Service { db, clock, fence, lease } = &Service::new(db).await;
    let old_release = async |day: u32| {
        let key = Work::once(format!("2027-01-0{day}T02:00:00Z/P1D"));
        fence.run(fence_tests::jobs::token_of(lease).work(key)).await.unwrap();
    };
    let new_release = async |day: u32| {
        clock.set(db, &format!("2027-01-0{day} 12:00")).await;
        repeat_once::<D>(fence, writing::<D>(lease, every_day(2))).await;
    };
    old_release(1).await;
    new_release(3).await;
    old_release(4).await;
    new_release(4).await;
    old_release(5).await;
    new_release(6).await;
    let days = rows(db, "SELECT substr(work_key, 1, 10) FROM effects").await;
    assert_eq!(days, ["2027-01-03", "2027-01-06"]);
    assert_eq!(rows(db, SKIPS).await, ["skipped 2027-01-02T02"]);
    let warnings = log::about(lease).into_iter().filter(|line| line.message.contains("skipped"));
    assert_eq!(warnings.map(|line| line.level).collect::<Vec<_>>(), [Level::WARN]);
}

async fn a_clock_that_was_ahead_stops_no_job<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.at("06-01 00:00", daily(2), &[]).await;
    service.at("01-01 00:00", daily(2), &[]).await;
    service.at("01-01 12:00", daily(2), &["12-31 02..01-01 02"]).await;
    service.at("09-01 12:00", daily(2), &["08-31 02..09-01 02"]).await;
    service.at("09-02 12:00", daily(2), &["09-01 02..09-02 02"]).await;
    service.at("09-03 12:00", daily(2), &["09-02 02..09-03 02"]).await;
    service.db.sql("DELETE FROM fenced_job_done").await;
    service.at("01-01 13:00", daily(2), &[]).await;
    service.at("01-02 12:00", daily(2), &["01-01 02..01-02 02"]).await;
    let rest = ["08-29 02..08-30 02", "08-30 02..08-31 02", "09-03 02..09-04 02"];
    service.at("09-04 12:00", daily(2).catch_up(2), &rest).await;
}

async fn pruning_while_the_clock_is_ahead_repeats_no_work<D: Settable>(db: D) {
    let service = Service::new(db).await;
    service.at("01-02 12:00", every_day(2), &["01-01 02..01-02 02"]).await;
    service.at("01-03 12:00", every_day(2), &["01-02 02..01-03 02"]).await;
    service.clock.set(&service.db, "2027-06-01 12:00").await;
    service.fence.prune().await.unwrap();
    service.at("01-03 13:00", every_day(2), &[]).await;

    // The job also runs during this jump, so the record of 3 January is pruned.
    service.at("06-01 12:00", every_day(2), &["05-31 02..06-01 02"]).await;
    service.clock.set(&service.db, "2027-09-01 12:00").await;
    service.fence.prune().await.unwrap();
    assert_eq!(service.db.int("SELECT count(*) FROM fenced_job_done").await, 1);
    service.at("01-03 14:00", every_day(2), &[]).await;
    service.at("01-04 12:00", every_day(2), &["01-03 02..01-04 02"]).await;
}

async fn a_clock_that_is_behind_repeats_no_work<D: Settable>(db: D) {
    let service = Service::new(db).await;
    for day in 2..8 {
        let period = format!("01-0{} 02..01-0{day} 02", day - 1);
        service.at(&format!("01-0{day} 12:00"), every_day(2), &[&period]).await;
    }
    service.db.sql("DELETE FROM fenced_job_done WHERE work_key < '2027-01-07'").await;
    for day in 2..8 {
        service.at(&format!("01-0{day} 12:00"), every_day(2), &[]).await;
    }
}

async fn a_failing_occurrence_blocks_no_later_one<D: Settable>(db: D) {
    let (service, work) = (Service::new(db).await, || daily(2).catch_up(1).backoff(HOUR, HOUR));
    let Service { db, clock, fence, lease } = &service;
    service.at("01-01 00:00", work(), &[]).await;
    // Its backoff is over before each of these.
    for now in ["02 03:00", "02 05:00", "02 07:00", "02 07:01", "03 03:00"] {
        clock.set(db, &format!("2027-01-{now}")).await;
        let job = job(lease, |ctx| {
            Box::pin(async {
                anyhow::ensure!(ctx.period()?.at_local().day() > 1, "a bad row");
                write::<D>(ctx).await
            })
        });
        repeat_once::<D>(fence, job.work(work())).await;
        let health = health(fence, lease).await;
        assert!(health < Health::Paused, "{now}");
        assert_eq!(health == Health::GivenUp, now == "03 03:00", "{now}");
    }
    assert_eq!(rows(db, RUNS).await, ["failed 1", "succeeded 1", "failed 2", "succeeded 1"]);
    assert_eq!(rows(db, SKIPS).await, ["given_up 2027-01-01T02"]);
    assert_eq!(service.logged(Level::ERROR, "work given up"), 1);
}

async fn a_renamed_job_repeats_nothing<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    let mut other = service.clock.replica(&service.db, "b").await;
    service.at("01-01 00:00", daily(2).name("old"), &[]).await;
    for (now, period) in
        [("01-01 12:00", "12-31 02..01-01 02"), ("01-02 12:00", "01-01 02..01-02 02")]
    {
        service.at(now, daily(2).name("old"), &[period]).await;
        std::mem::swap(&mut service.fence, &mut other);
        service.at(now, daily(2).name("new"), &[]).await;
        std::mem::swap(&mut service.fence, &mut other);
    }
    assert_eq!(service.logged(Level::WARN, ""), 0);
}

async fn a_rollback_across_a_rename_and_an_edit_repeats_nothing<D: Settable>(db: D) {
    let mut service = Service::new(db).await;
    let mut other = service.clock.replica(&service.db, "b").await;
    service.at("01-01 00:00", daily(2).name("old"), &[]).await;
    service.at("01-01 03:00", daily(2).name("old"), &["12-31 02..01-01 02"]).await;
    std::mem::swap(&mut service.fence, &mut other);
    service.at("01-01 04:00", daily(2).name("new"), &[]).await;
    service.at("01-01 05:00", daily(15).name("new"), &[]).await;
    service.at("01-01 16:00", daily(15).name("new"), &["01-01 02..01-01 15"]).await;
    service.fence = other;
    // As after any edit, the occurrence within half a period of the last one is covered by that.
    service.at("01-02 03:00", daily(2).name("old"), &[]).await;
    service.at("01-03 03:00", daily(2).name("old"), &["01-01 15..01-03 02"]).await;
    assert_eq!(rows(&service.db, "SELECT job FROM fenced_job_schedules").await, ["old"]);
}

async fn the_scheduler_follows_the_clock_back<D: Settable>(db: D) {
    let Service { db, clock, fence, .. } = Service::new(db).await;
    tokio::spawn(scheduler(&fence).job(|| writing::<D>(LEASE, every_day(0))).run());
    let days = ["2027-01-01", "2031-01-01", "2027-01-02"];
    for (at, day) in days.iter().enumerate() {
        clock.set(&db, &format!("{day} 00:00")).await;
        await_rows(&db, "SELECT substr(work_key, 1, 10) FROM effects", &days[..=at]).await;
    }
}

/// Every hour is in the period of one run, or of a record that can be rerun.
async fn random_edits_and_failures_bill_no_hour_twice<D: Settable>(db: D) {
    let (Service { db, clock, fence, .. }, mut rng) =
        (Service::new(db).await, fence_tests::seeded_rng());
    for round in 0..fence_tests::rounds().div_ceil(7) {
        let (lease, catch_up, mut hours) = (format!("round:{round}"), rng.u32(0..4), [2, 2]);
        let work = if round % 2 == 0 { daily } else { every_day };
        let (mut steps, attempts) = (Vec::new(), rng.choice([1, 2, 99]).unwrap());
        for step in 0..40 {
            if rng.u8(..4) == 0 {
                // Both schedules stay in use, as during a deploy.
                hours = [hours[1], if rng.bool() { hours[1] } else { rng.u32(..24) }];
            }
            let passed = if step >= 38 { 200 } else { rng.choice([1, 5, 24, 24, 70]).unwrap() };
            clock.advance(&db, passed * 60).await;
            let (hour, fails) = (rng.choice(hours).unwrap(), step < 38 && rng.bool());
            steps.push(format!("+{passed}h {hour} {fails}"));
            let job = if fails { failing::<D> } else { writing::<D> };
            let work = work(hour).catch_up(catch_up).backoff(HOUR, HOUR).max_attempts(attempts);
            for _ in 0..catch_up + 2 {
                repeat_once::<D>(&fence, job(&lease, work.clone())).await;
            }
        }
        let periods = format!(
            "SELECT previous_at, due_at, outcome, work_key \
             FROM fenced_job_history WHERE lease_name = '{lease}' AND outcome <> 'failed' \
             AND previous_at <> due_at ORDER BY 1, 2"
        );
        let periods = rows(&db, &periods).await;
        for pair in periods.windows(2) {
            let (end, start) = (pair[0].split(' ').nth(1), pair[1].split(' ').next());
            assert_eq!(end, start, "{pair:?} with {catch_up}, {attempts} after {steps:?}");
        }
    }
}
