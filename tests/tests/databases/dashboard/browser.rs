//! An operator's visit in headless Chromium, while a scheduler runs.

use std::{
    process::Stdio,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::Router;
use fantoccini::{Client, ClientBuilder, Locator};
use fence_runtime::{Error, FenceCtx, dashboard::Dashboard, fenced_job};
use fence_tests::{
    app::eventually,
    servers::{SqliteDb, TestDb, skip},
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
    let Some(browser) = Browser::start().await else { return };
    let db = SqliteDb::open().await.unwrap();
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

    // Two clicks from the overview.
    browser.client.goto(&format!("{url}/")).await.unwrap();
    browser.click("a[href*=birch][href*=rerun]", "It has already succeeded").await;
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_history WHERE outcome = 'rerun'").await, 0);
    browser.click("button", "was requested").await;
    eventually("the rerun", || async { successes().await == 4 }).await;
    browser.refresh_now().await;
    browser.shows("2 ✓").await;
    assert_eq!(*reruns.lock().unwrap(), [TENANTS[1]]);
    scheduler.abort();

    // The page refreshes by itself. A link keeps the focus when its row moves to the top.
    browser.click(".brand", "3 of 3").await;
    browser.run("document.querySelector('a.name[href*=cedar]').focus()").await;
    fence.pause(&"billing:cedar".parse().unwrap(), "audit").await.unwrap();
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

struct Browser {
    client: Client,
    _driver: Child,
}

impl Browser {
    async fn start() -> Option<Self> {
        if let Err(error) = Command::new("chromedriver").arg("--version").output().await {
            skip("chromium", &format!("chromedriver: {error}"), "install Chromium and its driver");
            return None;
        }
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
        Some(Self { client: client.unwrap(), _driver: driver })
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
