//! Runs the examples and parses their output. Also used by the package `fence-tests`.
#![allow(dead_code, reason = "no test uses everything")]
#![allow(missing_docs, unreachable_pub, reason = "a module of tests")]

use std::{
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::{Mutex, PoisonError},
};

use serde_json::Value;

#[path = "../../../tests/src/programs.rs"]
mod programs;

/// What `data/generate.py` puts into the committed files.
const KNOWN: [(&str, i64); 3] =
    [("missing_at_bank", 23), ("missing_in_books", 17), ("other_amount", 32)];

/// The examples that cargo builds only with the feature `servers`.
const NEED_SERVERS: [&str; 2] = ["diesel", "fenced_pool"];

/// The executable of an example, built if it is missing. `cargo test` rebuilds outdated examples,
/// but `cargo test --test NAME` does not.
pub fn example(name: &str) -> Command {
    static BUILDS: Mutex<()> = Mutex::new(());
    let _one_at_a_time = BUILDS.lock().unwrap_or_else(PoisonError::into_inner);
    Command::new(programs::built(&format!("examples/{name}")).unwrap_or_else(|| build(name)))
}

/// Builds an example, and returns the path that cargo reports.
fn build(name: &str) -> PathBuf {
    let profile = if cfg!(debug_assertions) { "test" } else { "release" };
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--workspace", "--profile", profile, "--example", name]);
    cargo.arg("--message-format=json-render-diagnostics");
    if NEED_SERVERS.contains(&name) {
        cargo.args(["--features", "servers"]);
    }
    let output = cargo.output().expect("cargo starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let path = messages.find_map(|message| Some(message.ok()?["executable"].as_str()?.into()));
    path.expect("cargo reports the executable")
}

/// Runs the example `reconciliation`.
pub fn run(arguments: &[&str]) -> Output {
    let mut example = example("reconciliation");
    example.arg("--json").args(arguments).output().expect("the example starts")
}

/// The JSON object on the last line of a successful run.
pub fn result(output: &Output) -> Value {
    let (out, err) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{}\n{out}\n{err}", output.status);
    assert!(!out.contains('\x1b'), "colours without a terminal: {out}");
    let last = out.lines().last().expect("the example prints something");
    serde_json::from_str(last).unwrap_or_else(|error| panic!("{error}: {last}\n{out}"))
}

/// Asserts exit code 2, no output, and an error that contains all of `parts`.
pub fn assert_rejected(arguments: &[&str], parts: &[&str]) {
    let output = run(arguments);
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{parts:?}: {output:?}");
    assert!(output.stdout.is_empty(), "{output:?}");
    for part in parts {
        assert!(error.contains(part), "{part:?} is not in {error:?}");
    }
    assert!(!error.contains("secret"), "{error}");
}

pub fn text(path: &Path) -> &str {
    path.to_str().expect("temporary paths are UTF-8")
}

pub fn number(result: &Value, key: &str) -> i64 {
    result[key].as_i64().unwrap_or_else(|| panic!("{key} is no number in {result}"))
}

/// Checks the demo's result for the sample files.
pub fn assert_takeover(result: &Value, database: &str) {
    assert_eq!(result["lease"], "admin:reconciliation", "{result}");
    assert_eq!(result["database"], database, "{result}");
    assert_ne!(number(result, "first_pid"), number(result, "second_pid"), "{result}");
    assert_eq!(number(result, "second_token"), number(result, "first_token") + 1, "{result}");
    assert_eq!(result["stale_completion"], "refused", "{result}");
    assert_eq!(result["refused_by"], "database", "{result}");
    assert_eq!(result["changed_by_stale_worker"], false, "{result}");
    assert_eq!(result["final_status"], "succeeded", "{result}");
    assert_eq!(result["final_token"], result["second_token"], "{result}");
    let waited = number(result, "stopped_ms") >= number(result, "lease_remaining_ms");
    assert!(waited, "B did not wait for the lease to expire: {result}");
    assert_known_differences(result);
    assert_eq!(result["deleted_leftovers"], result["differences"], "{result}");
}

pub fn assert_known_differences(result: &Value) {
    for (kind, count) in KNOWN {
        assert_eq!(result["differences_by_kind"][kind], count, "{result}");
    }
    assert_eq!(
        number(result, "differences"),
        KNOWN.iter().map(|(_, count)| count).sum::<i64>(),
        "{result}"
    );
}
