//! Runs `reconciliation` on every database, `service` and `fenced_pool`.
//!
//! `examples/tests` covers the other examples, invalid input and dying processes.
#![cfg(unix)]

use std::{process::Stdio, time::Duration};

use fence_tests::{
    app::eventually, conformance, servers::TestDb, stepper::within, witness::real_time,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::Command,
};

/// It has a test of its own.
#[cfg(feature = "servers")]
#[allow(dead_code, reason = "its `main` does not run here")]
#[path = "../../examples/fenced_pool.rs"]
mod fenced_pool;
#[path = "../../examples/tests/examples/support.rs"]
mod support;

use support::{assert_takeover, example, number, result, run};

#[cfg(feature = "servers")]
#[test]
fn postgres_the_fenced_pool_rejects_a_stale_price() {
    let output = example("fenced_pool").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let printed = String::from_utf8(output.stdout).unwrap();
    let end = "the price of 100 cents is rejected\nA's run counts as lost: true\n\
               the price in the database: 120\n";
    assert!(printed.ends_with(end), "{printed}");
}

conformance! { on postgres, sqlite, mysql, mariadb: twice_on_one_database }
async fn twice_on_one_database<D: TestDb>(db: D) {
    let [ours, bank] = ["ours", "bank"].map(|side| {
        format!("{}/../examples/tests/fixtures/{side}.csv", env!("CARGO_MANIFEST_DIR"))
    });
    let first =
        result(&run(&["--database-url", db.url(), "--once", "--ours", &ours, "--bank", &bank]));
    assert_eq!(number(&first, "differences"), 2, "{first}");
    for (reference, day, amounts) in [
        (r"Café 東京 🧾 'a' \ $1", 4, format!("ours_cents = {} AND bank_cents IS NULL", i64::MIN)),
        ("null", 5, format!("ours_cents IS NULL AND bank_cents = {}", i64::MAX)),
    ] {
        // sqlx does not decode a MySQL column with a binary collation as text.
        let column = if D::NAME == "mysql" { "CAST(reference AS CHAR)" } else { "reference" };
        let sql = format!(
            "SELECT {column} FROM reconciliation_differences \
             WHERE booked_on = '2026-03-0{day}' AND {amounts}"
        );
        assert_eq!(db.text(sql).await.as_deref(), Some(reference));
    }

    let second = result(&run(&["--database-url", db.url()]));
    assert_takeover(&second, D::NAME);
    let server = second["server"].as_str().unwrap_or_default();
    assert_eq!(server.starts_with("MariaDB"), db.is_mariadb(), "{server}");
    assert!(number(&second, "first_token") > number(&first, "final_token"), "{first}\n{second}");
    assert!(number(&second, "run_id") > number(&first, "run_id"), "{first}\n{second}");

    assert_eq!(db.fence_token("admin:reconciliation").await, number(&second, "final_token"));
    for shown in [first, second] {
        let run = number(&shown, "run_id");
        let token = db
            .int(format!("SELECT fence_token FROM reconciliation_runs WHERE run_id = {run}"))
            .await;
        assert_eq!(token, number(&shown, "final_token"));
        let status =
            db.text(format!("SELECT status FROM reconciliation_runs WHERE run_id = {run}")).await;
        assert_eq!(status.as_deref(), Some("succeeded"));
        let differences = format!(
            "SELECT count(*) FROM reconciliation_differences \
             WHERE run_id = {run} AND fence_token = {token}"
        );
        assert_eq!(db.int(differences).await, number(&shown, "differences"));
    }
}

mod service {
    use super::a_service_bills_each_period_once;

    // The service makes a file of its own.
    fence_tests::conformance! { on sqlite: a_service_bills_each_period_once }
}

async fn a_service_bills_each_period_once<D: TestDb>(db: D) {
    let mut service = example("service");
    // Its leases live for a second. A machine that stands still costs one, and then an invoice may
    // come too late for its period.
    real_time(&db, Duration::from_secs(1)).await;
    let output = service.arg("--json").output().expect("the example starts");
    let shown = result(&output);
    assert_eq!(number(&shown, "due"), 12, "{shown}");
    assert_eq!(number(&shown, "billed"), 12, "{shown}");
    assert_eq!(number(&shown, "twice"), 0, "{shown}");
    assert!(number(&shown, "orders") > 0, "{shown}");
    assert_eq!(number(&shown, "wrong"), 0, "{shown}");
    let text = String::from_utf8_lossy(&output.stdout);
    for part in ["and is killed", "and receives SIGTERM", "billing for alba was paused"] {
        assert!(text.contains(part), "{part:?} is not in\n{text}");
    }
}

#[tokio::test]
async fn the_service_serves_its_dashboard_and_the_metrics_of_live_replicas() {
    let folder = std::env::temp_dir().join(format!("fence-serve-{}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let mut service = Command::from(example("service"));
    service.arg("--serve").env("TMPDIR", &folder).stdout(Stdio::piped()).kill_on_drop(true);
    let mut service = service.spawn().unwrap();
    let mut lines = BufReader::new(service.stdout.take().unwrap()).lines();
    let mut line_with = async |part: &str| loop {
        let line = within(part, lines.next_line()).await.unwrap().expect("the example runs");
        if let Some((before, after)) = line.trim().split_once(part) {
            break (before.to_owned(), after.to_owned());
        }
    };
    let (_, port) = line_with("dashboard: http://127.0.0.1:").await;
    let address = format!("127.0.0.1:{}", port.trim_end_matches('/'));
    let (killed, _) = line_with(" is billing ").await;

    let get = async |path: &str| {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        let request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.0 200"), "{response}");
        response
    };
    let is_takeover = |line: &str| line.starts_with("fence_takeovers") && !line.ends_with(" 0");
    eventually("a takeover and the new replica are in the metrics", async || {
        let metrics = get("/metrics").await;
        metrics.lines().any(is_takeover) && metrics.contains(r#"replica="D"#)
    })
    .await;
    let metrics = get("/metrics").await;
    assert!(!metrics.contains(&format!("replica={killed:?}")), "{metrics}");
    assert_eq!(metrics.matches("# TYPE fence_runs_total").count(), 1, "{metrics}");
    assert!(get("/").await.contains("?job=") && get("/?search=").await.contains("alba"));

    let pid = Pid::from_raw(service.id().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::INT).unwrap();
    assert_eq!(within("it exits", service.wait()).await.unwrap().code(), Some(130));
    std::fs::remove_dir(folder).expect("no file is left");
}
