//! An operator's visit in headless Chromium, while a scheduler runs.

use std::{
    process::Stdio,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, SystemTime},
};

use axum::Router;
use fantoccini::{Client, ClientBuilder, Locator};
use fence_runtime::{Error, FenceCtx, dashboard::Dashboard, fenced_job};
use fence_tests::{
    app::eventually,
    servers::{SqliteDb, TestDb},
    witness,
};
use hyper_util::client::legacy::connect::HttpConnector;
use serde_json::json;
use sqlx::Sqlite;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpListener,
    process::{Child, Command},
    sync::oneshot,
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
    browser.click("button", "were requested").await;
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

#[fenced_job(lease = "ledger", every = "365d", required = true, ttl = "1h", backoff = "1h..1h")]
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
    browser.click("button", "were requested").await;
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

struct Browser {
    client: Client,
    _driver: Child,
}

impl Browser {
    async fn start() -> Self {
        let version = Command::new("chromedriver").arg("--version").output().await;
        version.expect("to run this test, install Chromium and its `chromedriver`");
        // However the test ends, the pipe closes. The shell then ends its own process group.
        let script = r#"profile=$(mktemp -d) || exit; TMPDIR=$profile chromedriver --port=0 &
            exec >/dev/null; cat; trap '' TERM; kill -TERM -$$; sleep 1; rm -rf "$profile""#;
        let mut driver = Command::new("sh")
            .args(["-c", script])
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(driver.stdout.as_mut().unwrap()).lines();
        let url = loop {
            let line = lines.next_line().await.unwrap().expect("chromedriver prints its port");
            if let Some((_, port)) = line.split_once("successfully on port ") {
                break format!("http://127.0.0.1:{}", port.trim_end_matches('.'));
            }
        };
        let mut args = vec![
            "--headless",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--disable-background-networking",
            "--disable-component-update",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            "--window-size=1280,900",
        ];
        if rustix::process::geteuid().is_root() {
            args.push("--no-sandbox");
        }
        let options = [("goog:chromeOptions".to_owned(), json!({ "args": args }))];
        let mut builder = ClientBuilder::new(HttpConnector::new());
        let client = builder.capabilities(options.into_iter().collect()).connect(&url).await;
        Self { client: client.unwrap(), _driver: driver }
    }

    async fn run(&self, script: &str) {
        self.client.execute(script, vec![]).await.unwrap();
    }

    /// As when the user returns to the tab.
    async fn refresh_now(&self) {
        self.run("document.dispatchEvent(new Event('visibilitychange'))").await;
    }

    async fn until(&self, condition: &str) {
        let script = format!("return document.readyState === 'complete' && {condition}");
        // A script fails if a navigation interrupts it.
        let holds =
            || async { self.client.execute(&script, vec![]).await.is_ok_and(|it| it == true) };
        eventually(condition, holds).await;
    }

    async fn shows(&self, text: &str) {
        self.until(&format!("document.body.innerText.includes({})", json!(text))).await;
    }

    async fn press(&self, keys: &str) {
        self.client.active_element().await.unwrap().send_keys(keys).await.unwrap();
    }

    async fn click(&self, selector: &str, expected: &str) {
        self.client.find(Locator::Css(selector)).await.unwrap().click().await.unwrap();
        self.shows(expected).await;
    }
}
