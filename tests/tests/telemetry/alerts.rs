//! Checks the manual's alert rules with `promtool`.

use std::{fs, io::ErrorKind, path::Path, process::Command};

use fence_tests::servers::skip;
use serde_json::{Value, json};

use crate::MANUAL;

/// A test in which `alert` fires at the given minutes, and not at the others.
fn case(alert: &str, series: &str, values: &str, minutes: &[(u32, bool)]) -> Value {
    let expr = format!(r#"count(ALERTS{{alertname="{alert}",job_name="bill"}}) or vector(0)"#);
    let checks = minutes.iter().map(|(minute, fires)| {
        let samples = [json!({ "labels": "{}", "value": u8::from(*fires) })];
        json!({ "expr": expr, "eval_time": format!("{minute}m"), "exp_samples": samples })
    });
    json!({
        "name": format!("{series} {values}"),
        "interval": "1m",
        "input_series": [{ "series": series, "values": values }],
        "promql_expr_test": Vec::from_iter(checks),
    })
}

fn cases() -> Vec<Value> {
    let success = r#"fence_last_success_timestamp_seconds{job_name="bill"}"#;
    let succeeded = r#"fence_runs_total{job_name="bill",outcome="succeeded"}"#;
    let overdue = [(25 * 60, false), (27 * 60, true)];
    let mut cases = vec![
        case("FenceJobOverdue", success, "1+0x1700", &overdue),
        // The replica is gone after ten minutes.
        case("FenceJobOverdue", success, "1+0x10", &overdue),
        case("FenceJobFailing", succeeded, "1+1x30", &[(5, false), (25, false)]),
    ];
    for (alert, metric, labels) in [
        ("FenceJobFailing", "runs", r#",outcome="failed""#),
        ("FenceJobFailing", "runs", r#",outcome="panicked""#),
        ("FenceJobFailing", "start_failures", ""),
        ("FenceJobFailing", "given_up", ""),
        ("FenceLeaseLost", "leases_lost", ""),
        ("FenceLeaseLost", "takeovers", ""),
        ("FenceCommitUnknown", "unknown_commits", ""),
    ] {
        let series = format!(r#"fence_{metric}_total{{job_name="bill"{labels}}}"#);
        // In the second series, the event precedes the first scrape.
        for values in ["0+0x20 1+0x30", "_x20 1+0x30"] {
            cases.push(case(alert, &series, values, &[(10, false), (25, true), (45, false)]));
        }
    }
    cases
}

#[test]
fn the_alerts_fire_and_resolve() {
    let rules = MANUAL.split("```").find_map(|block| block.strip_prefix("yaml\n")).unwrap();
    let tests =
        json!({ "rule_files": ["rules.yml"], "evaluation_interval": "5m", "tests": cases() });
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("alerts");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("rules.yml"), rules).unwrap();
    fs::write(folder.join("tests.yml"), tests.to_string()).unwrap();
    for arguments in [["check", "rules", "rules.yml"], ["test", "rules", "tests.yml"]] {
        let output = match Command::new("promtool").args(arguments).current_dir(&folder).output() {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return skip("promtool", "it is not on the PATH", "install Prometheus's promtool");
            }
            output => output.unwrap(),
        };
        let text = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
    }
}
