//! An operator's visit in headless Chromium, while a scheduler runs.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, SystemTime},
};

use axum::Router;
use fence_runtime::{Error, FenceCtx, dashboard::Dashboard, fenced_job};
use fence_tests::{
    app::eventually,
    rows,
    servers::{SqliteDb, TestDb},
    witness,
};
use serde_json::json;
use sqlx::Sqlite;
use tokio::{
    net::TcpListener,
    sync::{Notify, oneshot},
};

use super::{
    chromium::Browser,
    client::{add_overdue_job, add_unfinished, with_leases},
};

const TENANTS: [&str; 3] = ["alba", "birch/../50%?", "cedar"];

/// The tenants whose job was rerun.
type Reruns = Arc<Mutex<Vec<&'static str>>>;

#[fenced_job(lease = "billing:{tenant}", every = "365d", ttl = "1h")]
async fn bill(ctx: &FenceCtx<Sqlite>, tenant: &'static str, reruns: Reruns) -> Result<(), Error> {
    reruns.lock().unwrap().extend(ctx.rerun_id().map(|_| tenant));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_searches_pauses_and_reruns() {
    let _machine = witness::whole_machine().await;
    let browser = Browser::start().await;
    let db = SqliteDb::open().await;
    let fence = db.builder(db.pool().clone()).history(Duration::from_secs(86_400));
    let (fence, reruns) = (fence.build().await.unwrap(), Reruns::default());
    let seen = reruns.clone();
    let scheduler = fence
        .scheduler()
        .each(|| async { Ok::<_, Error>(TENANTS) }, move |tenant| bill(tenant, seen.clone()))
        .poll_interval(Duration::from_millis(50));
    let scheduler = tokio::spawn(scheduler.run());
    let successes =
        || db.int("SELECT count(*) FROM fenced_job_history WHERE outcome = 'succeeded'");
    eventually("the first runs", || async { successes().await == 3 }).await;

    let dashboard = Dashboard::new(fence.admin()).actions(true).local_router();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/ops/jobs", listener.local_addr().unwrap());
    let (stop, stopped) = oneshot::channel::<()>();
    let server = axum::serve(listener, Router::new().nest_service("/ops/jobs", dashboard));
    tokio::spawn(server.with_graceful_shutdown(async { _ = stopped.await }).into_future());

    // The list refreshes between the keys, which go to whatever has the focus.
    browser.client.goto(&url).await.unwrap();
    browser.press("/r").await;
    browser.shows("2 of 2").await;
    browser.press("ch/").await;
    browser.shows("1 of 1").await;
    browser.until("document.activeElement.value === 'rch/'").await;

    browser.click("a.name", "Timeline").await;
    browser.click("a[href*=pause]", "Pause this lease?").await;
    browser.until("document.activeElement.name === 'reason'").await;
    browser.press("bank <b>closed\n").await;
    browser.shows("Paused: bank <b>closed").await;
    browser.click("a[href*=resume]", "Resume this lease?").await;
    browser.click("button", "was resumed").await;

    browser.client.goto(&format!("{url}/?search=")).await.unwrap();
    browser.click("a.name[href*=birch]", "Timeline").await;
    browser.click("a[href*=birch][href*=rerun]", "It has already succeeded").await;
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_history WHERE outcome = 'rerun'").await, 0);
    browser.click("button", "was requested").await;
    eventually("the rerun", || async { successes().await == 4 }).await;
    browser.refresh_now().await;
    browser.shows("2 ✓").await;
    assert_eq!(*reruns.lock().unwrap(), [TENANTS[1]]);
    scheduler.abort();

    // The page refreshes by itself. A link keeps the focus when its row moves to the top.
    browser.click(".top a[href*=search]", "3 of 3").await;
    browser.run("document.querySelector('a.name[href*=cedar]').focus()").await;
    fence.admin().pause_unknown_lease(&"billing:cedar".parse().unwrap(), "audit").await.unwrap();
    browser.shows("Paused: audit").await;
    browser.until("document.activeElement === document.querySelector('a.name')").await;

    let is_grey = "getComputedStyle(document.querySelector('main')).filter === 'grayscale(1)'";
    db.sql("ALTER TABLE fenced_job_leases RENAME TO gone").await;
    browser.refresh_now().await;
    browser.shows("Status unknown").await;
    browser.until(is_grey).await;
    db.sql("ALTER TABLE gone RENAME TO fenced_job_leases").await;
    browser.refresh_now().await;
    browser.until(&format!("!({is_grey})")).await;
    drop(stop);
    browser.refresh_now().await;
    browser.shows("server does not respond").await;
    browser.until(is_grey).await;
    browser.client.close().await.unwrap();
}

/// It fails for two tenants, in all but the latest of three periods, until the bank is open.
#[fenced_job(
    lease = "invoices:{tenant}", every = "365d", ttl = "1h", starts = *since, catch_up = 2,
    max_attempts = 1
)]
async fn invoice(
    ctx: &FenceCtx<Sqlite>,
    tenant: u8,
    since: SystemTime,
    is_open: Arc<AtomicBool>,
) -> anyhow::Result<()> {
    let is_latest = ctx.period()?.next() > SystemTime::now();
    anyhow::ensure!(is_open.load(SeqCst) || is_latest || tenant == 0, "503 for tenant {tenant}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_is_seen_and_repaired_in_three_clicks() {
    let _machine = witness::whole_machine().await;
    let browser = Browser::start().await;
    let (db, is_open) = (SqliteDb::open().await, Arc::new(AtomicBool::new(false)));
    let (fence, bank) = (db.fence().await, is_open.clone());
    let since = SystemTime::now() - Duration::from_hours(3 * 365 * 24);
    let job = move |tenant| invoice(tenant, since, bank.clone());
    let scheduler = fence.scheduler().each(async || anyhow::Ok(0..3), job);
    let scheduler = scheduler.poll_interval(Duration::from_millis(50)).spawn();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let dashboard = Dashboard::new(fence.admin()).actions(true).local_router();
    tokio::spawn(axum::serve(listener, dashboard).into_future());
    let done = || db.int("SELECT count(*) FROM fenced_job_done");
    let listed = || db.int("SELECT count(*) FROM fenced_job_work WHERE state = 'unfinished'");
    eventually("the outage", || async { (done().await, listed().await) == (5, 4) }).await;
    is_open.store(true, SeqCst);

    let bars = |expected: &str| {
        format!(
            "[...document.querySelectorAll('.periods a')].map(it => it.title.split(': ')[1])
                .join('|') === '{expected}'"
        )
    };
    browser.client.goto(&url).await.unwrap();
    browser.shows("2 unfinished").await;
    browser.click("a.name", "503 for tenant").await;
    browser.until(&bars("2 unfinished, 1 done|2 unfinished, 1 done|3 done")).await;
    browser.until("document.querySelectorAll('.errors li').length === 1").await;
    browser.click("a[href*=retry]", "Retry this work?").await;
    browser.click("button", "was requested").await;
    eventually("the retries", || async { done().await == 9 }).await;
    browser.refresh_now().await;
    browser.until(&bars("3 done|3 done|3 done")).await;
    browser.until("!document.getElementById('unfinished')").await;
    scheduler.abort();

    // On a phone, nothing scrolls sideways, and the cause at the end of an error is visible.
    let error = format!("failed: {}the cause", "some context: ".repeat(15));
    db.sql(format!("UPDATE fenced_job_leases SET outcome = '{error}'")).await;
    browser.client.set_window_size(360, 800).await.unwrap();
    for page in ["", "?job=invoice", "?lease=invoices:1", "?history=all", "?search="] {
        browser.client.goto(&format!("{url}{page}")).await.unwrap();
        browser.until("innerWidth === 360").await;
        browser.until("document.documentElement.scrollWidth <= innerWidth").await;
    }
    browser.shows("the cause").await;
    let note = "document.querySelector('.note')";
    browser.until(&format!("{note}.scrollHeight <= {note}.clientHeight")).await;
    browser.client.close().await.unwrap();
}

#[fenced_job(
    lease = "ledger", every = "365d", starts = SystemTime::now() - Duration::from_hours(365 * 24),
    required = true, ttl = "1h", backoff = "1h..1h"
)]
async fn close(_: &FenceCtx<Sqlite>, has_rates: Arc<AtomicBool>) -> anyhow::Result<()> {
    anyhow::ensure!(has_rates.load(SeqCst), "no rates");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_period_shows_its_age_and_starts_with_retry() {
    let _machine = witness::whole_machine().await;
    let browser = Browser::start().await;
    let db = SqliteDb::open().await;
    let fence = db.fence().await;
    let has_rates = Arc::new(AtomicBool::new(false));
    let rates = has_rates.clone();
    let scheduler = fence.scheduler().job(move || close(rates.clone()));
    scheduler.poll_interval(Duration::from_millis(50)).spawn();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/?job=close", listener.local_addr().unwrap());
    let dashboard = Dashboard::new(fence.admin()).actions(true).local_router();
    tokio::spawn(axum::serve(listener, dashboard).into_future());
    let failed = "SELECT count(*) FROM fenced_job_work WHERE outcome = 'failed: no rates'";
    eventually("the failure", || async { db.int(failed).await == 1 }).await;

    has_rates.store(true, SeqCst);
    browser.client.goto(&url).await.unwrap();
    browser.shows("without progress").await;
    browser.click("#failing a[href*=retry]", "Retry this work?").await;
    browser.click("button", "was requested").await;
    let done = "SELECT count(*) FROM fenced_job_done";
    eventually("the retry", || async { db.int(done).await == 1 }).await;
    browser.refresh_now().await;
    browser.shows("none is due").await;
    browser.until("!document.getElementById('failing')").await;
    fence.shutdown(Duration::from_secs(60)).await;
    browser.client.close().await.unwrap();
}

#[fenced_job(lease = "outbox", ttl = "1h", backoff = "1h..1h")]
async fn relay(ctx: &FenceCtx<Sqlite>, is_repaired: Arc<AtomicBool>) -> anyhow::Result<()> {
    anyhow::ensure!(is_repaired.load(SeqCst), "the <b>broker</b> is gone");
    ctx.stopping().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashed_worker_shows_its_error_and_starts_with_a_button() {
    let _machine = witness::whole_machine().await;
    let browser = Browser::start().await;
    let db = SqliteDb::open().await;
    let fence = db.fence().await;
    let is_repaired = Arc::new(AtomicBool::new(false));
    let broker = is_repaired.clone();
    let scheduler = fence.scheduler().continuous(move || relay(broker.clone()));
    scheduler.poll_interval(Duration::from_millis(50)).spawn();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    // Without a grace period, the job is overdue like one that has failed for a long time.
    let admin = fence.admin().with_grace_period(Duration::ZERO);
    tokio::spawn(
        axum::serve(listener, Dashboard::new(admin).actions(true).local_router()).into_future(),
    );
    let failed = "SELECT count(*) FROM fenced_job_work WHERE state = 'waiting'";
    eventually("the failure", || async { db.int(failed).await == 1 }).await;

    let failure = "Attempt 1 failed: the <b>broker</b> is gone · next run in ";
    browser.client.goto(&url).await.unwrap();
    browser.shows(failure).await;
    browser.click("a.name", "Latest failure").await;
    for text in [failure, "Overdue", "continuous"] {
        browser.shows(text).await;
    }
    browser.until("!document.querySelector('a[href*=retire], a[href*=cancel]')").await;

    is_repaired.store(true, SeqCst);
    browser.click("a[href*=trigger]", "Run this job now?").await;
    browser.click("button", "was requested").await;
    eventually("the restart", || async { db.int(failed).await == 0 }).await;
    browser.refresh_now().await;
    browser.shows("Running").await;
    fence.shutdown(Duration::from_secs(60)).await;
    browser.client.close().await.unwrap();
}

#[fenced_job(lease = "export", every = "365d", ttl = "1h")]
async fn export(_: &FenceCtx<Sqlite>, end: Arc<Notify>) -> Result<(), Error> {
    end.notified().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_job_shows_its_run_until_that_ends() {
    let _machine = witness::whole_machine().await;
    let browser = Browser::start().await;
    let db = SqliteDb::open().await;
    let (fence, end) = (db.fence().await, Arc::new(Notify::new()));
    let gate = end.clone();
    let scheduler = fence.scheduler().job(move || export(gate.clone()));
    scheduler.poll_interval(Duration::from_millis(50)).spawn();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let dashboard = Dashboard::new(fence.admin()).actions(true).local_router();
    tokio::spawn(axum::serve(listener, dashboard).into_future());
    let running = "SELECT count(*) FROM fenced_job_work WHERE state = 'running'";
    eventually("the run", || async { db.int(running).await == 1 }).await;
    let badges = |expected: &str| {
        format!(
            "[...document.querySelector('tbody tr').querySelectorAll('.badge')]
                .map(it => it.textContent).join() === '{expected}'"
        )
    };

    browser.client.goto(&url).await.unwrap();
    browser.click("a[href*=pause]", "Pause every job?").await;
    browser.click("button", "The pause has begun").await;
    for page in ["", "?search="] {
        browser.client.goto(&format!("{url}{page}")).await.unwrap();
        browser.shows("Everything is paused").await;
        browser.until(&badges("Paused,Running")).await;
    }

    end.notify_one();
    eventually("its end", || async { db.int(running).await == 0 }).await;
    fence.released().await;
    browser.refresh_now().await;
    browser.until(&badges("Paused")).await;

    browser.client.goto(&format!("{url}?history=zzz")).await.unwrap();
    browser.shows("This page cannot be shown").await;
    fence.shutdown(Duration::from_secs(60)).await;
    browser.client.close().await.unwrap();
}

/// The elements that stick out of the screen or of their card, or whose text does.
const OVERFLOWS: &str =
    "[...document.querySelectorAll('main :is(a, button, input, small, dt, dd)')]
    .filter(it => it.offsetParent && !it.closest('.timeline'))
    .filter(it => {
        const own = it.getBoundingClientRect();
        const box = it.parentElement.closest('.card, .periods li') ?? document.body;
        const outer = box.getBoundingClientRect();
        const text = document.createRange();
        text.selectNodeContents(it);
        const right = Math.max(own.right, text.getBoundingClientRect().right);
        const limit = it.matches('.card') ? own.right : outer.right;
        return own.left < outer.left - 1 || right > limit + 1;
    }).map(it => it.outerHTML)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_survives_a_reload_an_outage_and_a_small_screen() {
    let _machine = witness::whole_machine().await;
    let browser = Browser::start().await;
    let db = SqliteDb::open().await;
    let (_, app) = with_leases(&db, &["tenant:7:billing"]).await;
    add_overdue_job(&db, "tenant:7:billing").await;
    for day in 1..=9 {
        add_unfinished(&db, "tenant:7:billing", day, "failed: 503").await;
    }
    let failed = "attempts=1, owner_token='o', outcome='failed: 503', retry_at=3";
    db.sql(rows::work("tenant:7:billing", failed)).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, app).into_future());
    let no_notice = "!document.getElementById('notice')";

    browser.client.goto(&url).await.unwrap();
    browser.click("a[href*=pause]", "Pause every job?").await;
    browser.click("button", "The pause has begun").await;
    browser.click("a.name", "Recent periods").await;
    browser.client.back().await.unwrap();
    browser.shows("Jobs").await;
    assert_eq!(browser.value(no_notice).await, true);
    browser.client.refresh().await.unwrap();
    assert_eq!(browser.value(no_notice).await, true);
    browser.click("a[href*=resume]", "Resume every job?").await;
    browser.click("button", "The pause has ended").await;
    browser.until(no_notice).await;

    // The form arrives when the outage ends, and no later refresh touches it.
    db.sql("ALTER TABLE fenced_job_leases RENAME TO gone").await;
    browser.client.goto(&format!("{url}?job=bill&action=dismiss")).await.unwrap();
    browser.shows("Status unknown").await;
    assert_eq!(browser.value("getComputedStyle(main).opacity").await, "1");
    db.sql("ALTER TABLE gone RENAME TO fenced_job_leases").await;
    browser.refresh_now().await;
    browser.shows("Dismiss this work?").await;
    browser.press("billed by hand").await;
    browser.run("window.setTimeout = () => (window.isRefreshed = true)").await;
    browser.refresh_now().await;
    assert_eq!(browser.value("!window.isRefreshed").await, true);
    assert_eq!(browser.value("document.forms[0].reason.value").await, "billed by hand");

    browser.client.set_window_size(360, 800).await.unwrap();
    for page in ["", "job=bill", "lease=tenant:7:billing", "search=", "job=bill&action=retry"] {
        browser.client.goto(&format!("{url}?{page}")).await.unwrap();
        browser.until("innerWidth === 360").await;
        assert_eq!(browser.value(OVERFLOWS).await, json!([]), "{page}");
    }
    browser.client.close().await.unwrap();
}
