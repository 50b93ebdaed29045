//! A service that does not run its jobs is not ok, and a command says what it has changed.

use std::time::Duration;

use fence_runtime::{
    Work,
    admin::{Selector, Verdict},
};
use fence_tests::{
    conformance,
    jobs::{job, token_of},
    parked::HOUR,
    rows,
    servers::TestDb,
};

use crate::support::{self, fence, now, schedule};

conformance! { on postgres, sqlite, mysql, mariadb:
    an_empty_database_fails_the_check,
    a_rejected_schedule_fails_the_check_at_once,
    a_whole_key_selects_only_its_own_work,
    a_date_selects_periods_beside_other_work_with_that_key,
    a_retry_without_a_scheduler_says_what_it_allows,
    a_repeated_cancellation_reports_the_run_that_it_revokes,
    a_repeated_command_changes_and_records_nothing,
    closed_work_shows_its_end_and_leaves_its_jobs_count,
    work_that_has_vanished_is_not_counted_as_cancelled,
}

async fn an_empty_database_fails_the_check<D: TestDb>(db: D) {
    let service = db.fence().await;
    let admin = service.admin();
    admin.pause_all("a pause is no job").await.unwrap();
    fence(db.url(), "status --check", 1).has(&["starts its scheduler"]);
    assert_eq!(admin.check().await.unwrap(), Verdict::NoJobs);

    // A paused lease needs attention, but no operator.
    admin.pause_unknown_lease(&"a".parse().unwrap(), "audit").await.unwrap();
    fence(db.url(), "status --check", 0);
    fence(db.url(), "status --check --retired", 0);
    assert!(admin.check().await.unwrap().is_ok());
}

async fn a_rejected_schedule_fails_the_check_at_once<D: TestDb>(db: D) {
    let service = db.fence().await;
    let work = Work::every(HOUR * 24 * 400, Duration::ZERO).name("archive");
    let mut replica = service.scheduler().job(|| token_of("a").work(work.clone())).stepped();
    replica.step().await;
    fence(db.url(), "status --check", 1).has(&["rejected: ", "every"]);
    assert_eq!(service.admin().check().await.unwrap(), Verdict::NeedsOperator { leases: 1 });
}

async fn add_payouts<D: TestDb>(db: &D) {
    db.fence().await.run(token_of("a")).await.unwrap();
    for key in ["payout:1", "payout:12", "payout:2", "payout:23", "1001-1", "1001-12"] {
        let once = format!("{}, {}, has_scheduler=1", rows::ONCE, rows::UNFINISHED);
        db.sql(rows::work("a", &format!("{once}, attempts=1, work_key='{key}'"))).await;
    }
}

async fn a_whole_key_selects_only_its_own_work<D: TestDb>(db: D) {
    add_payouts(&db).await;
    fence(db.url(), "retry a --key payout:1 -m why -y", 0).has(&["a retry of 1 unit of"]);
    fence(db.url(), "dismiss a --key payout:2 -m why -y", 0).has(&["Dismissed 1 unit "]);
    fence(db.url(), "dismiss a --key payout:2 -m why -y", 0).has(&["Nothing changed"]);
    fence(db.url(), "dismiss a --key 1001-1 -m why -y", 0).has(&["Dismissed 1 unit "]);
    fence(db.url(), "dismiss a --key payout: -m why -y", 0).has(&["Dismissed 3 units"]);
}

async fn a_date_selects_periods_beside_other_work_with_that_key<D: TestDb>(db: D) {
    db.fence().await.run(token_of("other").work(Work::once("2026-12-01"))).await.unwrap();
    db.sql(schedule("b", now() + support::HOUR)).await;
    db.sql(rows::work("b", &format!("{}, work_key='2026-12-01T02:30:00'", rows::UNFINISHED))).await;
    fence(db.url(), "retry --job bill --key 2026-12-01 -m why -y", 0).has(&["a retry of 1 unit"]);
}

async fn a_retry_without_a_scheduler_says_what_it_allows<D: TestDb>(db: D) {
    db.fence().await.run(token_of("a")).await.unwrap();
    let failed = "cause='given_up', attempts=1, owner_token='o', backoff=1, retry_at=4e15";
    db.sql(rows::work("a", &format!("{}, {failed}", rows::ONCE))).await;
    fence(db.url(), "retry a --key k -m why -y", 0).has(&["next `run` can start k"]);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_history").await, 1);
}

/// The first cancellation has marked the row, and then lost its connection.
async fn a_repeated_cancellation_reports_the_run_that_it_revokes<D: TestDb>(db: D) {
    let service = db.fence().await;
    let endless = job("a", |_| Box::pin(std::future::pending::<anyhow::Result<()>>()));
    let _run = service.start(endless.work(Work::once("k").max_attempts(3))).await.unwrap();
    db.sql("UPDATE fenced_job_work SET state = 'dismissed', cause = 'cancelled'").await;
    fence(db.url(), "cancel a k -m why -y", 0).has(&["Cancelled 1 unit", "revoked the runs of 1"]);
}

async fn a_repeated_command_changes_and_records_nothing<D: TestDb>(db: D) {
    add_payouts(&db).await;
    db.sql(schedule("b", now() + support::HOUR)).await;
    let failing = "job='other', attempts=1, owner_token='o', outcome='failed: 503', retry_at=4e15";
    db.sql(rows::work("b", &format!("{}, required=0, {failing}", rows::ONCE))).await;
    // A report lists only some of these.
    for day in 10..=31 {
        db.sql(rows::work("b", &format!("{}, work_key='2026-12-{day}'", rows::UNFINISHED))).await;
    }
    let entries = || db.int("SELECT count(*) FROM fenced_job_history");
    for command in [
        "retry a --key payout:1 -y",
        "dismiss a --key payout:2 -y",
        "cancel a payout:12 -y",
        "trigger b",
        "pause a",
        "resume a",
        "pause --job bill",
        "resume --all",
        "retire b --job bill",
    ] {
        let command = format!("{command} -m why");
        fence(db.url(), &command, 0);
        let before = entries().await;
        fence(db.url(), &command, 0).has(&["Nothing changed"]);
        let result = &fence(db.url(), &format!("{command} --json"), 0).json()["result"];
        assert_eq!((entries().await, result), (before, &"unchanged".into()), "{command}");
    }
}

async fn closed_work_shows_its_end_and_leaves_its_jobs_count<D: TestDb>(db: D) {
    let service = db.fence().await;
    for (lease, attempts) in [("a", 1), ("b", 2), ("c", 1)] {
        let failing = job(lease, |_| Box::pin(async { Err::<(), _>("503") }));
        let work = Work::once("payout:7").name("pay").required(true).max_attempts(attempts);
        service.run(failing.work(work)).await.unwrap_err();
    }
    service.released().await;
    fence(db.url(), "dismiss a -m why -y", 0);
    fence(db.url(), "cancel b payout:7 -m why -y", 0);
    let ends = ["payout:7 was dismissed", "payout:7 was cancelled"];
    assert_eq!(fence(db.url(), "status", 0).has(&ends).count("payout:7 was"), 2);
    fence(db.url(), "status b", 0).has(&[ends[1], "failed: 503"]);
    assert_eq!(fence(db.url(), "jobs --job pay --json", 0).each("jobs", "leases"), [1]);
    assert_eq!(fence(db.url(), "status --job pay --json", 0).each("leases", "name"), ["c"]);

    // The end of a later run has nothing to do with such work.
    let postpones = job("c", |ctx| Box::pin(async { Err::<(), _>(ctx.postpone(HOUR)) }));
    service.run(postpones).await.unwrap_err();
    service.released().await;
    fence(db.url(), "dismiss c -m why -y", 0);
    fence(db.url(), "status c", 0).lacks("was dismissed");
}

async fn work_that_has_vanished_is_not_counted_as_cancelled<D: TestDb>(db: D) {
    let admin = db.fence().await.admin();
    db.sql(schedule("a", now() + support::HOUR)).await;
    db.sql(rows::work("a", "")).await;
    let shown = admin.open_work(&Selector::all()).await.unwrap();
    db.sql("DELETE FROM fenced_job_work").await;
    let cancelled = admin.cancel_work(&shown, HOUR, "why").await.unwrap();
    assert_eq!(Vec::from_iter(cancelled.iter().map(|it| it.has_changed)), [false]);
}
