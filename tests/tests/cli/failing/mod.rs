//! Required work that is failing or pages, with a real scheduler and the real command.

mod repairs;
mod service;

use std::{
    io::{BufRead, BufReader},
    process::Stdio,
};

use fence_tests::{app::eventually, conformance, rows, servers::TestDb};

use self::service::{Bank, Service, payout, yearly, years_ago};
use crate::support::{self, command, fence, now};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_retry_starts_failing_and_unfinished_work,
    a_retry_ends_the_backoff_of_one_that_came_too_early,
    waiting_includes_an_attempt_that_is_running,
    waiting_fails_unless_the_failing_work_is_done,
    waiting_ends_if_the_attempt_crashes_or_hangs,
    a_trigger_says_that_no_run_follows_a_running_one,
    thousands_of_failing_tenants_get_one_request_each,
}

const RETRY: &str = "retry --job bill -y -m fixed --wait";

async fn a_retry_starts_failing_and_unfinished_work<D: TestDb>(db: D) {
    let service = Service::new(&db).await;
    service.start(3, yearly().starts(years_ago(2)), Bank::Fails).await;
    service.await_rows("attempts = 1 AND state = 'waiting'", 3).await;
    let url = db.url();
    fence(url, "unfinished", 0).has(&["3 units of work unfinished:"]).lacks("failing");
    fence(url, "retry --job bill --dry-run", 0)
        .has(&["3 units of work unfinished, and 3 failing:", "3  failing  failed: no rates"]);
    for (selection, failing) in [("--all", 3), ("--prefix tenant:1", 1), ("tenant:2", 1)] {
        let preview = fence(url, &format!("retry {selection} --dry-run --json"), 0).json();
        assert_eq!([&preview["total"], &preview["failing"]], [failing * 2, failing]);
    }
    fence(url, "dismiss tenant:0 -y -m why", 0).has(&["Dismissed 1 unit"]);
    let result = fence(url, "retry tenant:0 -y -m early --wait --json", 1).json();
    assert_eq!([&result["requested"], &result["failing"], &result["unfinished"]], [1, 1, 0]);

    service.set(Bank::Works);
    fence(url, RETRY, 0).has(&["Requested a retry of 5 units of work."]).lacks("note:");
    fence(url, RETRY, 0).has(&["Nothing changed"]);
    service.assert_billed_once(5).await;
    fence(url, "status --check", 0).has(&["3 ok"]);
}

async fn a_retry_ends_the_backoff_of_one_that_came_too_early<D: TestDb>(db: D) {
    let service = Service::new(&db).await;
    service.start(1, yearly().starts(years_ago(2)), Bank::Fails).await;
    service.await_rows("attempts = 1 AND state = 'waiting'", 1).await;
    fence(db.url(), "retry --job bill -y -m early", 0);
    service.await_rows("attempts = forgiven_attempts + 1 AND requested_at > 0", 2).await;
    service.await_rows("state = 'waiting'", 2).await;

    service.set(Bank::Works);
    fence(db.url(), "retry --job bill -y -m fixed", 0).has(&["a retry of 2 units of work."]);
    service.await_rows("1 = 1", 0).await;
    service.assert_billed_once(2).await;
}

/// Ends the attempt only once the command has printed this text, and so waits for it.
async fn exit_code_after(url: &str, text: &str, end_attempt: impl AsyncFnOnce()) -> Option<i32> {
    let mut process = command(url, RETRY).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(process.stderr.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains(text)));
    end_attempt().await;
    lines.for_each(|line| println!("{line}"));
    process.wait().unwrap().code()
}

async fn waiting_includes_an_attempt_that_is_running<D: TestDb>(db: D) {
    let service = Service::new(&db).await;
    service.start(1, payout(), Bank::Fails).await;
    service.await_rows("attempts = 1 AND state = 'waiting'", 1).await;
    for (attempt, end, code) in [(2, Bank::Fails, 1), (3, Bank::Works, 0)] {
        service.stop().await;
        service.end_backoff().await;
        service.start(1, payout(), Bank::Hangs).await;
        service.await_rows(&format!("attempts = {attempt} AND state = 'running'"), 1).await;
        db.sql("UPDATE fenced_job_work SET first_due_at = 1").await;
        fence(db.url(), "jobs", 0).has(&["last run failed: no rates"]);
        fence(db.url(), "status --check", 1).has(&["last run failed: no rates"]);
        let requested = "no retry was requested; 1 already running or due";
        assert_eq!(
            exit_code_after(db.url(), requested, async || service.set(end)).await,
            Some(code)
        );
    }
    service.assert_billed_once(1).await;
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_history").await, 0, "no request");
}

async fn waiting_fails_unless_the_failing_work_is_done<D: TestDb>(db: D) {
    let service = Service::new(&db).await;
    let url = db.url();
    service.start(1, payout(), Bank::Fails).await;
    service.await_rows("attempts = 1 AND state = 'waiting'", 1).await;
    service.stop().await;
    service.end_backoff().await;
    let left = "Failing work that is not done: 1 unit";
    fence(url, &format!("{RETRY} --timeout 0s"), 1).has(&["no scheduler has started", left]);
    fence(url, "pause --job bill -m why", 0);
    fence(url, RETRY, 1).has(&["is paused", left]);
    fence(url, "resume --job bill -m why", 0);

    service.start(1, payout(), Bank::Fails).await;
    service.await_rows("attempts = 2 AND state = 'waiting'", 1).await;
    service.set(Bank::Postpones);
    fence(url, RETRY, 1).has(&["Requested a retry of 1 unit", left]);
    fence(url, RETRY, 0).has(&["Nothing changed", "is postponed"]);

    // It has attempts left, and is not overdue.
    service.start(2, payout().max_attempts(9), Bank::Fails).await;
    service.await_rows("attempts = 1 AND state = 'waiting'", 1).await;
    fence(url, RETRY, 0).has(&["Nothing changed", "not selected is failing"]);
}

/// The statements store what a replica would.
async fn waiting_ends_if_the_attempt_crashes_or_hangs<D: TestDb>(db: D) {
    let service = Service::new(&db).await;
    service.start(1, payout(), Bank::Fails).await;
    service.await_rows("attempts = 1 AND state = 'waiting'", 1).await;
    service.stop().await;
    let in_backoff = format!("backoff = {0}, retry_at = {1}", support::HOUR, now() + support::HOUR);
    let crashes = async || {
        let lost =
            format!("attempts = 2, state = 'running', owner_token = 'crashed', {in_backoff}");
        db.sql(format!("UPDATE fenced_job_work SET {lost}")).await;
    };
    assert_eq!(exit_code_after(db.url(), "a retry of 1 unit", crashes).await, Some(1));

    let held = format!("leased_until = {}, acquired_at = {}", D::UNEXPIRED, D::EXPIRED);
    db.sql(format!("UPDATE fenced_job_leases SET owner_token = 'crashed', {held}")).await;
    fence(db.url(), "status --check", 1).has(&["hung"]);
    fence(db.url(), &format!("{RETRY} --timeout 0s"), 1).has(&["Failing work that is not done"]);
}

async fn a_trigger_says_that_no_run_follows_a_running_one<D: TestDb>(db: D) {
    let service = Service::new(&db).await;
    let trigger = || fence(db.url(), "trigger tenant:0 -m prices", 0);
    let sync = || yearly().required(false);
    service.start(1, sync(), Bank::Hangs).await;
    service.await_rows("state = 'running'", 1).await;
    trigger().has(&["Requested a trigger"]);
    service.set(Bank::Works);
    eventually("the extra run", async || service.billed().await == 2).await;

    service.set(Bank::Hangs);
    trigger().has(&["Requested a trigger"]);
    service.await_rows("state = 'running'", 1).await;
    trigger().has(&["is running", "No further run follows"]).lacks("Requested");
    service.set(Bank::Works);
    service.await_rows("1 = 1", 0).await;
    service.assert_billed_once(3).await;
}

/// More than fit on one page of any query. No replica runs.
async fn thousands_of_failing_tenants_get_one_request_each<D: TestDb>(db: D) {
    db.fence().await;
    let numbers = Vec::from_iter((0..1200).map(|n| format!("('tenant:{n}')"))).join(", ");
    db.sql("CREATE TABLE tenants (name varchar(20))").await;
    db.sql(format!("INSERT INTO tenants VALUES {numbers}")).await;
    let backoff = format!("backoff={0}, retry_at={1}", support::HOUR, now() + support::HOUR);
    let row = format!("{}, has_scheduler=1, attempts=1, outcome='failed', {backoff}", rows::ONCE);
    let for_each = rows::work("?", &row).replace("VALUES ('?'", "SELECT name");
    db.sql(format!("{} FROM tenants", for_each.strip_suffix(')').unwrap())).await;

    let first = fence(db.url(), "retry --all -y -m fixed --json", 0).json();
    assert_eq!([&first["requested"], &first["already_pending"]], [1200, 0]);
    let second = fence(db.url(), "retry --all -y -m again --json --wait --timeout 0s", 1).json();
    assert_eq!([&second["already_pending"], &second["pending"], &second["failing"]], [1200; 3]);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_history").await, 1200);
    assert_eq!(db.int("SELECT count(cause) FROM fenced_job_work").await, 0);
}
