//! The `reconciliation` example on SQLite. `tests/tests/example.rs` covers the other databases.

#[cfg(unix)]
use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Stdio},
};

#[cfg(unix)]
use crate::support::assert_takeover;
use crate::{
    HEADER, folder,
    support::{assert_known_differences, assert_rejected, example, number, result, run, text},
};

const SMALL_FILES: [&str; 2] = ["--ours=tests/fixtures/ours.csv", "--bank=tests/fixtures/bank.csv"];

#[cfg(unix)]
#[test]
fn sqlite_without_any_argument() {
    assert_takeover(&result(&run(&[])), "sqlite");
}

#[test]
fn prints_a_summary_without_json() {
    let output = example("reconciliation").arg("--once").output().expect("the example starts");
    let text = String::from_utf8(output.stdout).expect("text");
    let last = "Run 1 succeeded: 23 missing at the bank, 17 missing in our books, \
                32 with a different amount.";
    assert_eq!(text.lines().last(), Some(last), "{text}");
}

#[test]
fn once_finds_the_known_differences() {
    let result = result(&run(&["--once"]));
    assert_known_differences(&result);
    assert_eq!(result["final_status"], "succeeded", "{result}");
    assert_eq!(number(&result, "final_token"), 1, "{result}");
}

#[test]
fn own_files_with_quotes_blank_lines_and_extremes() {
    let folder = folder();
    let (ours, bank) = (folder.path().join("ours.csv"), folder.path().join("bank.csv"));
    let (least, most) = (i64::MIN, i64::MAX);
    let books = [
        &format!("\"a, quoted\",2024-02-29,{most}\n"),
        "\n",
        &format!("ONLY-OURS,2026-01-01,{least}\n"),
        "\"say \"\"hi\"\"\",2026-01-01,1\n",
        "Ü,2026-01-01,5\n\n",
    ];
    std::fs::write(&ours, format!("{HEADER}{}", books.concat())).expect("written");
    let statement = [
        &format!("\"a, quoted\",2026-02-01,{most}\n"),
        "\"say \"\"hi\"\"\",2026-01-01,-1\n",
        "Ü,2026-01-01,5\n",
        &format!("ONLY-BANK,2026-01-01,{most}\n"),
    ];
    // A byte order mark, and CRLF line ends.
    let statement = format!("\u{feff}{HEADER}{}", statement.concat()).replace('\n', "\r\n");
    std::fs::write(&bank, statement).expect("written");
    let result = result(&run(&["--once", "--ours", text(&ours), "--bank", text(&bank)]));
    let kinds = serde_json::json!({"missing_at_bank": 1, "missing_in_books": 1, "other_amount": 1});
    assert_eq!(result["differences_by_kind"], kinds, "{result}");
}

#[test]
fn files_that_agree_and_empty_ledgers() {
    let folder = folder();
    let file = folder.path().join("same.csv");
    for content in [HEADER.to_owned(), format!("{HEADER}A,2026-01-01,1\nB,2026-01-02,2")] {
        std::fs::write(&file, content).expect("written");
        let result = result(&run(&["--once", "--ours", text(&file), "--bank", text(&file)]));
        assert_eq!(number(&result, "differences"), 0, "{result}");
        assert_eq!(result["final_status"], "succeeded", "{result}");
    }
}

#[test]
fn invalid_arguments_are_rejected() {
    let bad_url = |url: &str, parts: &[&str]| {
        assert_rejected(&[&SMALL_FILES[..], &["--once", "--database-url", url]].concat(), parts);
    };
    // A server that closes every connection.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let server = format!("{}/db", listener.local_addr().expect("an address"));
    std::thread::spawn(move || listener.incoming().for_each(drop));

    let folder = folder();
    let missing = folder.path().join("missing.csv");
    assert_rejected(&["--once", "--ours", text(&missing)], &["missing.csv", "cannot be read"]);
    assert_rejected(&["--once", "--bank", text(folder.path())], &["cannot be read"]);
    bad_url(
        &format!("mssql://root:secret@{server}"),
        &["unknown scheme \"mssql\"", "sqlite://FILE"],
    );
    bad_url("ledger.sqlite3", &["has no scheme", "sqlite://FILE"]);
    bad_url("sqlite::memory:", &["needs a SQLite file"]);
    bad_url("sqlite://", &["needs a SQLite file"]);
    for scheme in ["postgres", "mysql"] {
        let url = format!("{scheme}://user:secret@{server}");
        bad_url(&url, &[&server, "cannot be used"]);
    }
    let nowhere = format!("sqlite://{}/no/such/folder/file.sqlite3", text(folder.path()));
    bad_url(&nowhere, &["no/such/folder", "cannot be used"]);
    let garbage = folder.path().join("garbage.sqlite3");
    std::fs::write(&garbage, "this is no database, but long enough to look like one".repeat(40))
        .expect("written");
    bad_url(&format!("sqlite://{}", text(&garbage)), &["garbage.sqlite3", "cannot be used"]);
    assert_rejected(&["--no-such-option"], &["--no-such-option"]);
}

#[test]
fn help_lists_the_flags() {
    let output = run(&["--help"]);
    let help = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success());
    assert!(help.starts_with("Reconciles") && help.contains(HEADER.trim()), "{help}");
    for word in ["--ours", "--bank", "--date-order", "--database-url", "--once", "--json"] {
        assert!(help.contains(word), "{word} is not in\n{help}");
    }
}

/// Reads the timeline until A is stopped, and returns the process ids of the workers.
#[cfg(unix)]
fn until_stopped(demo: &mut Child, file: &Path) -> Vec<i32> {
    let mut lines = BufReader::new(demo.stdout.take().expect("piped")).lines();
    let mut workers = Vec::new();
    for line in &mut lines {
        let line = line.expect("the timeline is text");
        if let Some((_, rest)) = line.split_once("as process ") {
            workers
                .push(rest.split(' ').next().and_then(|pid| pid.parse().ok()).expect("a number"));
        }
        if line.contains("SIGSTOP") {
            assert!(file.exists(), "the database is there while the demo runs");
            // Keep reading, so that the demo does not end because of a closed pipe.
            std::thread::spawn(move || lines.for_each(drop));
            return workers;
        }
    }
    panic!("the demo ended before it stopped A");
}

/// A zombie is not alive.
#[cfg(unix)]
fn is_alive(process: rustix::process::Pid) -> bool {
    let zombie = std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_pid()))
        .is_ok_and(|stat| stat.rsplit(") ").next().is_some_and(|state| state.starts_with('Z')));
    !zombie && rustix::process::test_kill_process(process).is_ok()
}

/// However the demo ends, no worker is left, not even the stopped one.
#[cfg(unix)]
#[test]
fn no_worker_outlives_the_demo() {
    use rustix::process::{Pid, Signal, kill_process};
    for (signal, code) in
        [(Signal::INT, Some(130)), (Signal::TERM, Some(130)), (Signal::KILL, None)]
    {
        let folder = folder();
        let file = folder.path().join("left.sqlite3");
        let mut demo = example("reconciliation")
            .args(["--database-url", &format!("sqlite://{}", text(&file))])
            .args(SMALL_FILES)
            .stdout(Stdio::piped())
            .spawn()
            .expect("the example starts");
        let workers = until_stopped(&mut demo, &file);
        kill_process(Pid::from_child(&demo), signal).expect("the demo is there");
        assert_eq!(demo.wait().expect("it ends").code(), code);
        for worker in workers {
            let worker = Pid::from_raw(worker).expect("a process");
            let asked = std::time::Instant::now();
            while is_alive(worker) {
                assert!(
                    asked.elapsed().as_secs() < 10,
                    "{worker:?} outlives the demo after {signal:?}"
                );
                std::thread::sleep(std::time::Duration::from_millis(10));
            }
        }
    }
}

/// If a worker dies, the demo notices, and ends the other one too.
#[cfg(unix)]
#[test]
fn a_dead_worker_ends_the_demo() {
    use rustix::process::{Pid, Signal, kill_process};
    let folder = folder();
    let file = folder.path().join("dead.sqlite3");
    let mut demo = example("reconciliation")
        .args(["--database-url", &format!("sqlite://{}", text(&file))])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .args(SMALL_FILES)
        .spawn()
        .expect("the example starts");
    let workers = until_stopped(&mut demo, &file);
    let a = workers.last().copied().and_then(Pid::from_raw).expect("A has started");
    kill_process(a, Signal::KILL).expect("A is there");
    let output = demo.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("worker A"), "{output:?}");
}
