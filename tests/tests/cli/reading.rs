//! `status`, `history` and `dashboard`.

use std::process::Stdio;

use fence_tests::{
    conformance, rows,
    servers::{TestDb, sqlite},
};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::support::{HOUR, PASSWORD, Reader, command, failure, fence, fixture, now, schedule};

conformance! { on postgres, sqlite, mysql, mariadb:
    a_reader_sees_an_outage_and_its_history,
    an_unmigrated_schema_gives_no_report,
    history_selects_days_in_a_zone,
    many_leases_are_paged_searched_and_suggested,
    stored_text_shows_no_control_character_or_password,
    the_dashboard_is_served_on_loopback_and_checks_the_host,
    status_shows_the_last_step_and_cursor_but_no_result,
}

async fn a_reader_sees_an_outage_and_its_history<D: TestDb>(db: D) {
    fence(db.url(), "migrate", 0);
    db.sql(schedule("audit", now() + HOUR)).await;
    db.sql(schedule("billing", now() - 2 * HOUR)).await;
    db.sql(failure("billing", now() - 26 * HOUR, "bank closed")).await;
    let reader = Reader::new(&db).await;
    let url = &reader.url;
    assert_eq!(fence(url, "status --json", 0).each("leases", "name"), ["billing", "audit"]);
    fence(url, "status --check", 1).has(&["billing", "2 leases: 1 overdue, 1 ok"]).lacks("audit");
    fence(url, "status --check --grace 3h", 0);
    fence(url, "status audit --check", 0);
    fence(url, "jobs", 0).has(&["1 overdue, 1 ok"]);
    fence(url, "history billing --failed", 0).has(&["1d 2h ago", "bank closed", "web-1"]);
    fence(url, "pause billing -m test", 3);
    fence(url, "status billing", 0).has(&["30 2 * * * UTC"]).lacks("Paused");
    if D::NAME != "sqlite" {
        fence(&url.replace(&reader.name, "mistyped"), "status --check", 3);
    }
    db.sql(rows::work("audit", rows::DROPPED)).await;
    fence(url, "status audit --check", 1).has(&["given up"]);
    reader.remove(&db).await;
}

async fn an_unmigrated_schema_gives_no_report<D: TestDb>(db: D) {
    db.sql(fixture(2, D::NAME)).await;
    let reader = Reader::new(&db).await;
    for command in ["status", "jobs", "history", "unfinished", "dashboard", "pause --all -m test"] {
        let shown = fence(&reader.url, command, 3);
        assert_eq!(shown.has(&["there is no table", "run `fence migrate`"]).stdout, "");
    }
    fence(db.url(), "doctor", 1).has(&["run `fence migrate`", "1 error,"]);
    reader.remove(&db).await;
}

async fn history_selects_days_in_a_zone<D: TestDb>(db: D) {
    fence(db.url(), "migrate", 0);
    let late: jiff::Timestamp = "2026-03-29T22:30Z".parse().unwrap();
    let recent = jiff::Timestamp::from_microsecond(now() - 72 * HOUR).unwrap();
    for (lease, time, error) in [("eu:billing", late, "old"), ("us:billing", recent, "new")] {
        db.sql(schedule(lease, now())).await;
        db.sql(failure(lease, time.as_microsecond(), error)).await;
    }
    for (filter, expected) in [
        ("billing", &["new", "old"][..]),
        ("billing -n 1", &["new"]),
        ("eu:", &["old"]),
        ("--on 2026-03-29", &["old"]),
        // That day had 23 hours.
        ("--on 2026-03-29 --tz Europe/Berlin", &[]),
        ("--on 2026-03-30 --tz Europe/Berlin", &["old"]),
        (&format!("--on {}", recent.strftime("%A")), &["new"]),
        ("--since 4d --until yesterday", &["new"]),
        ("--until 2026-03-30T00:29+02:00", &[]),
        ("--job bill --outcome failed,given-up", &["new", "old"]),
        ("--outcome skipped", &[]),
    ] {
        let shown = fence(db.url(), &format!("history --json {filter}"), 0);
        assert_eq!(shown.each("entries", "detail"), expected);
    }
    for (option, time, expected) in [
        ("--since", "4d 2h ago", "new"),
        ("--until", "Sun 2026-03-29 22:30:01 UTC", "old"),
        ("--until", "Mon 2026-03-30 00:30:01 CEST", "old"),
        ("--since", "2026-03-30 00:30:01 CEST", "new"),
        ("--on", "Mon 2026-03-30 00:30:00 CEST", "old"),
    ] {
        let output = command(db.url(), "history --tz Europe/Berlin").args([option, time]).output();
        let text = String::from_utf8(output.unwrap().stdout).unwrap();
        let errors = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("    ")));
        assert_eq!(errors, [expected], "{time}");
    }
    for invalid in [
        "--job other",
        "--on someday",
        "--on 9999-12-31",
        "--since 1h --until 2h",
        "-n 0",
        "--tz x",
    ] {
        fence(db.url(), &format!("history {invalid}"), 2);
    }
}

async fn many_leases_are_paged_searched_and_suggested<D: TestDb>(db: D) {
    fence(db.url(), "migrate", 0);
    let rows = (1..=1200).map(|n| format!("('tenant:{n}:billing', '', 1, {})", D::EXPIRED));
    db.sql(format!(
        "INSERT INTO fenced_job_leases (lease_name, owner_token, fence_token, leased_until)
         VALUES {}",
        Vec::from_iter(rows).join(", ")
    ))
    .await;
    db.sql(schedule("tenant:999:billing", now() - HOUR)).await;
    db.sql(failure("tenant:999:billing", now() - HOUR, "bank closed")).await;
    db.sql(failure("audit", now(), "disk full")).await;
    let shown = fence(db.url(), "status billing", 0);
    shown.has(&["1200 leases: 1 overdue, 1199 ok", "--all"]);
    assert!(shown.stdout.lines().nth(1).unwrap().starts_with("tenant:999:billing "));
    assert_eq!(fence(db.url(), "status --all --json", 0).each("leases", "name").len(), 1200);
    fence(db.url(), "history billing", 0).has(&["bank closed"]).lacks("disk full");
    fence(db.url(), "status tenatn:998:billing --check", 2).has(&[r#"mean "tenant:998:billing""#]);
    fence(db.url(), "history biling", 2).has(&[r#"mean "billing""#]);
    fence(db.url(), "pause billing -m test", 2).has(&["Several contain"]).lacks("tenant");
}

async fn stored_text_shows_no_control_character_or_password<D: TestDb>(db: D) {
    fence(db.url(), "migrate", 0);
    let name = "a\u{1b}[2J\u{9b}\u{202e}\nb";
    db.sql(schedule(name, now())).await;
    db.sql(failure(name, now(), &format!("no route to amqp://app:{PASSWORD}@queue/"))).await;
    fence(db.url(), "status", 0).has(&[r"a\u001b[2J\u009b\u202e\u000ab"]);
    fence(db.url(), "history", 0).has(&["amqp://app:***@queue/"]);
    assert_eq!(fence(db.url(), "history --json", 0).each("entries", "lease"), [name]);
}

#[tokio::test]
async fn an_env_file_names_the_database_unless_one_is_given() {
    let (db, folder) = (sqlite().await, tempfile::tempdir().unwrap());
    fence(db.url(), "migrate", 0);
    let run = |file: String, url: Option<&str>| {
        std::fs::write(folder.path().join(".env"), file).unwrap();
        let mut jobs = command("", "jobs");
        jobs.current_dir(&folder)
            .env_remove("DATABASE_URL")
            .envs(url.map(|it| ("DATABASE_URL", it)));
        let output = jobs.output().unwrap();
        assert!(!String::from_utf8(output.stderr).unwrap().contains(PASSWORD));
        output.status.code().unwrap()
    };
    // A backslash, as in a path on Windows, starts an escape unless it is in single quotes.
    assert_eq!(run(format!("HOME='C:\\Users'\nDATABASE_URL='{}'\n", db.url()), None), 0);
    let url = db.url().replace('\\', "/");
    assert_eq!(run(format!("\u{feff}# app\r\nexport DATABASE_URL=\"{url}\"\r\n"), None), 0);
    assert_eq!(run(format!("DATABASE_URL={url}\nKEY=a {PASSWORD}\n"), None), 0);
    assert_eq!(run("FENCE_TABLE_PREFIX=other_\n".into(), Some(db.url())), 0);
    assert_eq!(run(format!("KEY=a {PASSWORD}\n"), None), 2);
}

async fn the_dashboard_is_served_on_loopback_and_checks_the_host<D: TestDb>(db: D) {
    fence(db.url(), "migrate", 0);
    db.sql(schedule("billing", now())).await;
    let mut server = tokio::process::Command::from(command(db.url(), "dashboard --port 0"));
    let mut server = server.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(server.stdout.take().unwrap()).read_line(&mut line).await.unwrap();
    let address = line.split('/').nth(2).unwrap();
    assert!(address.starts_with("127.0.0.1:") && line.contains("read-only"), "{line}");
    let hosts = [(address, true), ("other.example", false)];
    for ((host, is_served), path) in hosts.into_iter().flat_map(|it| [(it, "/"), (it, "/metrics")])
    {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert_eq!(response.contains("bill"), is_served, "{response}");
    }
}

async fn status_shows_the_last_step_and_cursor_but_no_result<D: TestDb>(db: D) {
    db.fence().await.run(fence_tests::jobs::half_done("pay")).await.unwrap_err();
    for format in ["", "--json"] {
        fence(db.url(), &format!("status pay {format}"), 0)
            .has(&["<b>lines", "4711"])
            .lacks("IBAN");
    }
    fence(db.url(), "dismiss pay -y -m cancelled --grace 0s", 2);
    fence(db.url(), "dismiss pay pay -y -m cancelled --grace 0s", 0).has(&["Dismissed 1 unit"]);
}
