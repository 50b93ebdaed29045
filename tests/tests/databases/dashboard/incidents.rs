//! What the pages show in an incident: a run that goes on, the cause, and the way to the work.

use std::future::pending;

use fence_runtime::{Error, Work, dashboard::Dashboard};
use fence_tests::{
    conformance,
    jobs::{job, token_of},
    parked::{HOUR, Parked},
    rows,
    servers::{TestDb, sqlite},
    stepper::within,
};
use tokio::sync::mpsc;

use super::client::{Form, add_overdue_job, add_unfinished, get, post, with_leases};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_run_is_shown_whatever_its_health,
    the_attempt_after_a_takeover_is_shown_as_running,
    a_new_retry_of_old_work_is_not_overdue,
}

const RUNNING: &str = "<span class=\"badge busy\">Running";

async fn a_run_is_shown_whatever_its_health<D: TestDb>(db: D) {
    let (fence, app) = with_leases(&db, &["failing", "idle"]).await;
    db.sql("UPDATE fenced_job_leases SET outcome = 'failed: no funds'").await;
    let retry = Parked::start(&fence, "failing", HOUR).await;
    db.sql("UPDATE fenced_job_leases SET renewed_at = acquired_at WHERE fence_token = 2").await;
    post(&app, "/?action=pause&all=true", "reason=upgrade").await;

    get(&app, "/").await.shows(200, &[RUNNING, "running on 1"]);
    let leases = get(&app, "/?search=").await;
    leases
        .shows(200, &["Everything is paused: ", "upgrade", "Running<b class=\"busy\">1", RUNNING]);
    get(&app, &leases.links("Running<b")[0]).await.shows(200, &["1 of 1"]).lacks("lease=idle");
    get(&app, "/?lease=failing").await.shows(200, &["<h1>", RUNNING, "Holder"]);
    get(&app, "/?lease=idle").await.lacks(RUNNING);
    drop(retry);
}

async fn the_attempt_after_a_takeover_is_shown_as_running<D: TestDb>(db: D) {
    let (started, mut attempts) = mpsc::unbounded_channel();
    let payout = || {
        let started = started.clone();
        let payout = job("payout", move |ctx| {
            Box::pin(async move {
                started.send(ctx.attempt()).unwrap();
                pending::<Result<(), Error>>().await
            })
        });
        payout.work(Work::once("7").name("pay")).ttl(HOUR).wait(HOUR)
    };
    let (crashed, successor) = (db.fence_as("a").await, db.fence_as("b").await);
    let first = tokio::spawn(crashed.run(payout()));
    assert_eq!(within("the first attempt", attempts.recv()).await, Some(Some(1)));
    assert!(db.expire("payout").await);
    let second = tokio::spawn(successor.run(payout()));
    assert_eq!(within("the second attempt", attempts.recv()).await, Some(Some(2)));

    let app = Dashboard::new(successor.admin()).router();
    for page in ["/", "/?search=", "/?job=pay", "/?lease=payout"] {
        get(&app, page).await.shows(200, &[RUNNING]);
    }
    first.abort();
    second.abort();
}

#[tokio::test]
async fn the_page_that_offers_retire_gives_the_cause() {
    let db = sqlite().await;
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    let cause = "Not started: no replica has started the due run";
    get(&app, "/?search=").await.shows(200, &[cause]);
    get(&app, "/?job=bill").await.shows(200, &[">Retire<", cause]);
}

#[tokio::test]
async fn work_that_was_given_up_does_not_hide_that_no_replica_runs() {
    let db = sqlite().await;
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    let latest = "state='unfinished', cause='given_up', required=1, attempts=1, owner_token='o', \
                  outcome='failed: no funds'";
    db.sql(rows::work("a", latest)).await;
    let cause = "Not started: no replica has started the due run";
    get(&app, "/?job=bill").await.shows(200, &[">Retire<", cause, "only unfinished work"]);
    get(&app, "/?lease=a").await.shows(200, &[cause, "no funds"]);
    post(&app, "/?job=bill&action=retry", "").await.shows(200, &["A retry of 1 unit", cause]);
}

#[tokio::test]
async fn a_continuous_job_that_runs_again_is_not_called_not_started() {
    let db = sqlite().await;
    let (fence, app) = with_leases(&db, &["a"]).await;
    let _run = Parked::start(&fence, "a", HOUR).await;
    db.sql(rows::schedule("a", "schedule='continuous'")).await;
    let second_attempt = "kind='continuous', state='running', ordinal=NULL, attempts=2, \
        first_due_at=1, started_at=4e15, owner_token=(SELECT owner_token FROM fenced_job_leases)";
    db.sql(rows::work("a", second_attempt)).await;
    let page = get(&app, "/?lease=a").await;
    page.shows(200, &[RUNNING, "Unstable: it runs again after a failure"]).lacks("Not started");
}

/// A payout of a scheduler, which was given up in 1970.
async fn add_old_payout(db: &impl TestDb, key: &str) {
    let (once, unfinished) = (rows::ONCE, rows::UNFINISHED);
    let own = "job='pay', has_scheduler=1, attempts=1, max_attempts=1, first_due_at=1";
    db.sql(rows::work("a", &format!("{once}, {unfinished}, {own}, work_key='{key}'"))).await;
}

async fn a_new_retry_of_old_work_is_not_overdue<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    add_old_payout(&db, "7").await;
    let retried = post(&app, "/?job=pay&action=retry", "").await;
    retried.shows(200, &["A retry of 1 unit of work was requested."]).lacks("overdue in all");

    db.sql("UPDATE fenced_job_work SET retry_at = 1").await;
    get(&app, "/?job=pay").await.shows(200, &["1 overdue in all"]);
}

#[tokio::test]
async fn a_retry_says_what_a_colleague_has_dismissed() {
    let db = sqlite().await;
    let (_, app) = with_leases(&db, &["a"]).await;
    add_old_payout(&db, "7").await;
    add_old_payout(&db, "8").await;
    let one = "/?lease=a&job=pay&key=7&action=retry";
    let forms = [Form::open(&app, one).await, Form::open(&app, "/?job=pay&action=retry").await];
    post(&app, "/?lease=a&job=pay&key=7&action=dismiss", "reason=paid").await;

    let closed = "is dismissed. See the history for who closed it, and why.";
    forms[0].submit("").await.shows(409, &[closed]);
    get(&app, one).await.shows(200, &["No work is selected", closed]).lacks("check the key");
    forms[1].submit("").await.shows(200, &["A retry of 1 unit", "The rest is under way, or"]);
}

#[tokio::test]
async fn a_pasted_key_selects_its_work() {
    let db = sqlite().await;
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    add_unfinished(&db, "a", 1, "failed: no funds").await;
    let form = "/?lease=a&job=bill&key=1970-01-02T00:00:00Z/P1D+&action=dismiss";
    post(&app, form, "").await.shows(200, &["Dismissed 1 unit"]);
}

#[tokio::test]
async fn an_invalid_address_gets_a_page() {
    let (_, app) = with_leases(&sqlite().await, &[]).await;
    for query in ["history=zzz", "page=x", "lease=a&lease=b"] {
        get(&app, &format!("/?{query}")).await.shows(400, &["This page cannot be shown", "Back"]);
    }
}

#[tokio::test]
async fn the_bars_of_periods_name_their_zone() {
    let db = sqlite().await;
    let fence = db.fence().await;
    let work = Work::cron("* * * * *", "Asia/Tokyo").name("bill");
    fence.run(token_of("a").work(work)).await.unwrap();
    let app = Dashboard::new(fence.admin()).router();
    get(&app, "/?job=bill").await.shows(200, &["Recent periods", "Times are in Asia/Tokyo"]);
}
