//! Drives headless Chromium.

use std::process::Stdio;

use fantoccini::{Client, ClientBuilder, Locator};
use fence_tests::app::eventually;
use hyper_util::client::legacy::connect::HttpConnector;
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
};

pub(super) struct Browser {
    pub(super) client: Client,
    _driver: Child,
}

impl Browser {
    pub(super) async fn start() -> Self {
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

    pub(super) async fn run(&self, script: &str) {
        self.client.execute(script, vec![]).await.unwrap();
    }

    pub(super) async fn value(&self, expression: &str) -> serde_json::Value {
        self.client.execute(&format!("return {expression}"), vec![]).await.unwrap()
    }

    /// As when the user returns to the tab.
    pub(super) async fn refresh_now(&self) {
        self.run("document.dispatchEvent(new Event('visibilitychange'))").await;
    }

    pub(super) async fn until(&self, condition: &str) {
        let script = format!("return document.readyState === 'complete' && {condition}");
        // A script fails if a navigation interrupts it.
        let holds =
            || async { self.client.execute(&script, vec![]).await.is_ok_and(|it| it == true) };
        eventually(condition, holds).await;
    }

    pub(super) async fn shows(&self, text: &str) {
        self.until(&format!("document.body.innerText.includes({})", json!(text))).await;
    }

    pub(super) async fn press(&self, keys: &str) {
        self.client.active_element().await.unwrap().send_keys(keys).await.unwrap();
    }

    pub(super) async fn click(&self, selector: &str, expected: &str) {
        self.client.find(Locator::Css(selector)).await.unwrap().click().await.unwrap();
        self.shows(expected).await;
    }
}
