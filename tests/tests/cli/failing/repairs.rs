//! Takes each state in which required work pages through the repair of `incidents.md`.
//!
//! `advice` and `incident` close the two states whose work must not run: a conflict, and a job that
//! was removed.

use fence_runtime::Work;
use fence_tests::parked::HOUR;

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    retry_repairs_work_that_keeps_failing,
    retry_repairs_unfinished_work,
    retry_with_a_key_repairs_work_that_keeps_being_postponed,
    revoke_and_retry_repair_a_hung_run,
    a_replica_repairs_work_that_is_not_started,
}

const MANUAL: &str = include_str!("../../../../fence-runtime/docs/incidents.md");
const HAS_FAILED: &str = "attempts = 1 AND state = 'waiting'";

/// Runs a command of the manual, which may have the placeholders LEASE and KEY.
fn follow(db: &impl TestDb, advice: &str, key: &str) {
    assert!(MANUAL.contains(&format!("`fence {advice}`")), "the manual lacks `fence {advice}`");
    let command = advice.replace("JOB", "bill").replace("LEASE", "tenant:0").replace("KEY", key);
    let wait = if advice.starts_with("retry") { "--wait" } else { "" };
    fence(db.url(), &format!("{command} -y -m fixed {wait}"), 0);
}

async fn assert_repaired<D: TestDb>(db: &D, service: &Service<'_, D>, units: i64) {
    service.assert_billed_once(units).await;
    fence(db.url(), "status --check", 0).has(&["1 ok"]);
    service.stop().await;
}

/// Each statement stands for the time in which the work has kept failing.
async fn retry_repairs_work_that_keeps_failing<D: TestDb>(db: D) {
    let two_periods = yearly().starts(years_ago(2)).catch_up(3).max_attempts(20);
    let cases = [
        (yearly(), 1, "UPDATE fenced_job_work SET attempts = 8"),
        (two_periods, 2, "UPDATE fenced_job_schedules SET on_track_at = 1, overdue_at = 1"),
        (payout(), 1, "UPDATE fenced_job_work SET first_due_at = 1"),
        (payout().max_attempts(20), 1, "UPDATE fenced_job_work SET first_due_at = 1"),
    ];
    for (work, units, time_passes) in cases {
        let db = db.another().await;
        let service = Service::new(&db).await;
        service.start(1, work.clone(), Bank::Fails).await;
        service.await_rows(HAS_FAILED, units).await;
        service.stop().await;
        db.sql(time_passes).await;
        service.start(1, work, Bank::Fails).await;
        fence(db.url(), "status --check", 1).has(&["never finishing", "no rates"]);
        fence(db.url(), RETRY, 1).has(&["Failing work that is not done"]);
        fence(db.url(), "status --check", 1).has(&["never finishing"]);

        service.set(Bank::Works);
        follow(&db, "retry --job JOB", "");
        assert_repaired(&db, &service, units).await;
    }
}

async fn retry_repairs_unfinished_work<D: TestDb>(db: D) {
    let cases = [
        (yearly().max_attempts(1), Bank::Fails, "given_up", 1),
        (payout().max_attempts(1), Bank::Fails, "given_up", 1),
        (yearly().starts(years_ago(2)), Bank::Works, "missed", 2),
        (yearly().start_within(HOUR), Bank::Works, "too_late", 1),
    ];
    for (work, bank, cause, units) in cases {
        let db = db.another().await;
        let service = Service::new(&db).await;
        service.start(1, work, bank).await;
        service.await_rows(&format!("cause = '{cause}'"), 1).await;
        eventually("the other period", async || service.billed().await == units - 1).await;
        fence(db.url(), "status --check", 1).has(&["1 unit of work unfinished"]);

        service.set(Bank::Works);
        follow(&db, "retry --job JOB", "");
        assert_repaired(&db, &service, units).await;
    }
}

async fn retry_with_a_key_repairs_work_that_keeps_being_postponed<D: TestDb>(db: D) {
    let service = Service::new(&db).await;
    service.start(1, payout(), Bank::Postpones).await;
    service.await_rows("outcome = 'postponed'", 1).await;
    db.sql("UPDATE fenced_job_work SET first_due_at = 1").await;
    fence(db.url(), "status --check", 1).has(&["never finishing"]);

    service.set(Bank::Works);
    follow(&db, "retry LEASE --key KEY", "pay");
    assert_repaired(&db, &service, 1).await;
}

async fn revoke_and_retry_repair_a_hung_run<D: TestDb>(db: D) {
    for work in [yearly(), payout()] {
        let db = db.another().await;
        let service = Service::new(&db).await;
        service.start(1, work, Bank::Hangs).await;
        service.await_rows("state = 'running'", 1).await;
        db.sql(format!("UPDATE fenced_job_leases SET acquired_at = {}", D::EXPIRED)).await;
        fence(db.url(), "status --check", 1).has(&["hung"]);

        follow(&db, "revoke LEASE", "");
        service.set(Bank::Works);
        follow(&db, "retry --job JOB", "");
        assert_repaired(&db, &service, 1).await;
    }
}

async fn a_replica_repairs_work_that_is_not_started<D: TestDb>(db: D) {
    let invalid = Work::cron("@yearly", "Mars").required(true);
    let long_ago = "UPDATE fenced_job_work SET retry_at = 1";
    let cases = [
        (yearly(), yearly(), long_ago, "not started"),
        (payout(), payout(), long_ago, "unfinished"),
        (invalid, yearly(), "UPDATE fenced_job_schedules SET overdue_at = 1", "rejected"),
    ];
    for (before, after, time_passes, cause) in cases {
        let db = db.another().await;
        let service = Service::new(&db).await;
        service.start(1, before, Bank::Fails).await;
        let stored = format!(
            "SELECT count(*) + (SELECT count(error) FROM fenced_job_schedules) \
             FROM fenced_job_work WHERE {HAS_FAILED}"
        );
        eventually("the failure", async || db.int(&stored).await == 1).await;
        service.stop().await;
        db.sql(time_passes).await;
        fence(db.url(), "status --check", 1).has(&[cause]);

        service.start(1, after, Bank::Works).await;
        eventually("the run", async || service.billed().await == 1).await;
        assert_repaired(&db, &service, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trigger_asks_for_a_replica_only_if_none_has_started_the_work() {
    let db = fence_tests::servers::sqlite().await;
    let service = Service::new(&db).await;
    service.start(1, yearly(), Bank::Fails).await;
    service.await_rows(HAS_FAILED, 1).await;
    service.stop().await;
    let warning = "check that a replica is running";
    db.sql("UPDATE fenced_job_work SET retry_at = 1").await;
    fence(db.url(), "trigger tenant:0 -m why", 0).has(&[warning]);
    db.sql("UPDATE fenced_job_work SET attempts = 9, forgiven_attempts = 9").await;
    fence(db.url(), "status --check", 1);
    fence(db.url(), "trigger tenant:0 -m why", 0).lacks(warning);
    fence(db.url(), "retry --all -y -m why", 0).lacks(warning);
}
