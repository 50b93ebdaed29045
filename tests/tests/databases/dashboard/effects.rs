//! An action changes exactly what was chosen, and says what it has changed.

use std::time::Duration;

use axum::Router;
use fence_runtime::{Work, dashboard::Dashboard};
use fence_tests::{conformance, jobs::token_of, parked::HOUR, rows, servers::TestDb};

use super::client::{Form, add_overdue_job, add_unfinished, get, post, with_leases};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_repeated_action_says_that_nothing_changed,
    a_form_without_work_cannot_be_submitted,
    one_period_of_a_range_is_retried_or_dismissed,
    closing_one_unit_leaves_the_others,
    a_form_requests_one_run,
    a_second_pause_keeps_the_first_reason,
    one_invalid_tenant_does_not_retire_the_others,
    a_cancellation_names_its_work,
    a_cancellation_takes_the_listed_work_whatever_it_has_done_since,
    a_retry_takes_no_work_that_was_given_up_since,
    an_outage_before_the_action_changes_nothing,
}

const DAY: i64 = 86_400_000_000;
const ENTRIES: &str = "SELECT count(*) FROM fenced_job_history";
const UNFINISHED: &str = "SELECT count(*) FROM fenced_job_work WHERE state = 'unfinished'";

fn key(day: u8) -> String {
    format!("1970-01-{day:02}T00%3A00%3A00Z%2FP1D")
}

/// Performs an action twice, as from two tabs.
async fn repeat(db: &impl TestDb, app: &Router, url: &str, notice: &str, why: &str) {
    post(app, url, "").await.shows(200, &[notice]);
    let entries = db.int(ENTRIES).await;
    post(app, url, "").await.shows(409, &["Nothing changed", why]);
    assert_eq!(db.int(ENTRIES).await, entries, "{url}");
}

async fn a_repeated_action_says_that_nothing_changed<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a", "b", "c"]).await;
    add_overdue_job(&db, "a").await;
    for day in 1..=3 {
        add_unfinished(&db, "a", day, "failed: 503").await;
    }
    let later = "assigned_until=4e15, due_after=4e15, next_due_at=4e15";
    db.sql(rows::schedule("b", later)).await;
    db.sql(rows::schedule("c", &format!("{later}, job='gone'"))).await;
    let unit = |day| format!("lease=a&job=bill&key={}", key(day));
    let cases = [
        ("retry", &*unit(2), "A retry of 1 unit of work", "already pending"),
        ("dismiss", &unit(3), "Dismissed 1 unit of work", "is dismissed"),
        ("cancel", &unit(4), "Cancelled 1 unit of work", "already cancelled"),
        ("trigger", "lease=b&job=bill", "was requested", "already pending"),
        ("retire", "lease=c&job=gone", "On 1 lease, the job was retired", "already retired"),
        ("pause", "lease=a", "was paused", "already paused"),
        ("resume", "lease=a", "was resumed", "already ended"),
        ("pause", "job=bill", "has begun", "already paused"),
        ("resume", "job=bill", "has ended", "already ended"),
        ("pause", "all=true", "has begun", "already paused"),
        ("resume", "all=true", "has ended", "already ended"),
    ];
    for (action, subject, notice, why) in cases {
        repeat(&db, &app, &format!("/?action={action}&{subject}"), notice, why).await;
    }
    let resolved = post(&app, &format!("/?action=retry&{}", unit(3)), "").await;
    resolved.shows(409, &["Nothing changed", "is dismissed"]);
}

async fn a_form_without_work_cannot_be_submitted<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    db.sql(rows::schedule("a", "assigned_until=4e15, due_after=4e15, next_due_at=4e15")).await;
    for action in ["retry", "dismiss", "cancel"] {
        let form = get(&app, &format!("/?job=bill&action={action}")).await;
        form.shows(200, &["No work is selected", " disabled>"]);
    }
    add_unfinished(&db, "a", 1, "failed: 503").await;
    get(&app, "/?job=bill&action=dismiss").await.lacks("disabled");
}

async fn one_period_of_a_range_is_retried_or_dismissed<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &["a", "b"]).await;
    let range = format!(
        "work_key='1970-01-02T00:00:00Z/P1D', last_key='1971-02-07T00:00:00Z/P1D', units=402, \
         period_start=0, first_due_at={DAY}, period_end={}, next_due_at={}, {}, cause='missed'",
        402 * DAY,
        403 * DAY,
        rows::UNFINISHED
    );
    for lease in ["a", "b"] {
        add_overdue_job(&db, lease).await;
        db.sql(rows::work(lease, &range)).await;
    }
    let page = get(&app, "/?lease=a").await;
    page.shows(200, &["<small>402 periods", "name=\"key\"", "Retry one", "Dismiss one"]);
    assert_eq!(page.links(">Retry").len(), 1, "only the button for all of them");

    let one = |action, day| format!("/?lease=a&job=bill&key={}&action={action}", key(day));
    post(&app, &one("dismiss", 5), "").await.shows(200, &["Dismissed 1 unit of"]);
    post(&app, &one("retry", 9), "").await.shows(200, &["A retry of 1 unit of"]);
    post(&app, &page.links("Dismiss all")[0], "").await.shows(200, &["Dismissed 401 units"]);
    let left = fence.admin().unfinished(&Default::default()).await.unwrap();
    assert_eq!((left.total, &*left.work[0].lease), (402, "b"));
}

async fn closing_one_unit_leaves_the_others<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    let once = format!("{}, attempts=1, outcome='failed: 503'", rows::ONCE);
    let optional = format!("{once}, {}, required=0, work_key='mail'", rows::DROPPED);
    db.sql(rows::work("a", &optional)).await;
    db.sql(rows::work("a", &format!("{once}, {}, work_key='payout'", rows::UNFINISHED))).await;
    let page = get(&app, "/?lease=a").await;
    let buttons = [page.links("Retire"), page.links("Cancel work")].concat();
    assert_eq!(buttons.len(), 1, "{buttons:?}");
    post(&app, &buttons[0], "").await.shows(200, &["payout"]).lacks("Given up");
    assert_eq!(db.int(UNFINISHED).await, 1);
}

async fn a_form_requests_one_run<D: TestDb>(db: D) {
    let fence = db.builder(db.pool().clone()).history(HOUR).build().await.unwrap();
    let app = Dashboard::new(fence.admin()).actions(true).router();
    let work = Work::every(HOUR * 24 * 365, Duration::ZERO).name("bill");
    let run_due = async || {
        let runs = fence.scheduler().job(|| token_of("a").work(work.clone())).run_due().await;
        fence.released().await;
        runs.unwrap().succeeded
    };
    assert_eq!(run_due().await, 1);
    let page = get(&app, "/?lease=a").await;
    for url in [&page.links("Rerun")[0], &page.links("Run now")[0]] {
        let form = Form::open(&app, url).await;
        form.page.lacks("already requested");
        form.submit("").await.shows(200, &["was requested"]);
        assert_eq!(run_due().await, 1);
        form.submit("").await.shows(409, &["since the form was opened"]);
        assert_eq!(run_due().await, 0);
    }
    get(&app, &page.links("Rerun")[0]).await.shows(200, &["A rerun was already requested"]);
}

async fn a_second_pause_keeps_the_first_reason<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    for subject in ["lease=a", "job=bill", "all=true"] {
        let url = format!("/?action=pause&{subject}");
        post(&app, &url, "reason=wrong+prices").await.shows(200, &["wrong prices"]);
        post(&app, &url, "reason=other").await.shows(409, &["paused: wrong prices", "other"]);
    }
    assert_eq!(db.int(ENTRIES).await, 3);
}

async fn one_invalid_tenant_does_not_retire_the_others<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a", "b"]).await;
    let later = "assigned_until=4e15, due_after=4e15, next_due_at=4e15";
    db.sql(rows::schedule("a", later)).await;
    let rejected = "state='rejected', error='no such zone', overdue_at=1";
    db.sql(rows::schedule("b", &format!("{later}, {rejected}"))).await;
    get(&app, "/?job=bill").await.shows(200, &["Rejected: no such zone"]).lacks("action=retire");
    post(&app, "/?lease=a&action=pause", "").await;
    get(&app, "/?job=bill").await.shows(200, &["Rejected: no such zone"]).lacks("action=retire");
}

async fn a_cancellation_names_its_work<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    db.sql(rows::work("a", &format!("{}, work_key='payout:4'", rows::ONCE))).await;
    get(&app, "/?job=bill&action=cancel").await.shows(200, &["payout:4 on a"]);
}

async fn an_outage_before_the_action_changes_nothing<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    db.sql("ALTER TABLE fenced_job_leases RENAME TO gone").await;
    for action in ["all=true&action=pause", "job=bill&action=dismiss"] {
        let page = post(&app, &format!("/?{action}"), "reason=audit").await;
        page.shows(503, &["Nothing changed", "audit"]).lacks("may or may not");
    }
}

async fn a_cancellation_takes_the_listed_work_whatever_it_has_done_since<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    let payout =
        |key| rows::work("a", &format!("{}, work_key='{key}', updated_at=4e15", rows::ONCE));
    db.sql(payout("listed")).await;
    let url = "/?job=bill&action=cancel";
    let form = Form::open(&app, url).await;
    db.sql("UPDATE fenced_job_work SET attempts = 1, version = 2, updated_at = 5e15").await;
    db.sql(payout("new")).await;
    form.submit("").await.shows(200, &["Cancelled 1 unit"]);
    let cancelled = "SELECT max(work_key) FROM fenced_job_work WHERE cause = 'cancelled'";
    assert_eq!(db.text(cancelled).await.unwrap(), "listed");
}

async fn a_retry_takes_no_work_that_was_given_up_since<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    add_unfinished(&db, "a", 1, "failed: 503").await;
    add_unfinished(&db, "a", 2, "failed: 503").await;
    let url = "/?job=bill&action=retry";
    let form = Form::open(&app, url).await;
    // As if one was dismissed, and another has taken its place.
    db.sql("UPDATE fenced_job_work SET updated_at = 4e15 WHERE work_key LIKE '1970-01-03%'").await;
    let failing =
        "required=1, attempts=1, owner_token='o', outcome='failed', backoff=1, retry_at=4e15";
    db.sql(rows::work("a", &format!("{failing}, updated_at=4e15"))).await;
    form.submit("").await.shows(200, &["A retry of 1 unit"]);
    let spared =
        "SELECT count(*) FROM fenced_job_work WHERE request_id IS NULL AND cause IS NOT NULL";
    assert_eq!(db.int(spared).await, 1);
}
