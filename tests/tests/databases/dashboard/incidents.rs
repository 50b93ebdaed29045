//! What the pages show in an incident: a run that goes on, the cause, and the way to the work.

use std::future::pending;

use fence_runtime::{Error, Work, dashboard::Dashboard};
use fence_tests::{
    conformance,
    jobs::{job, token_of},
    parked::{HOUR, Parked},
    servers::{TestDb, sqlite},
    stepper::within,
};
use tokio::sync::mpsc;

use super::client::{add_overdue_job, add_unfinished, get, post, with_leases};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_run_is_shown_whatever_its_health,
    the_attempt_after_a_takeover_is_shown_as_running,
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
