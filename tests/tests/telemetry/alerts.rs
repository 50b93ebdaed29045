//! Checks `examples/alerts.yml` with `promtool`.

use serde_json::{Value, json};

use crate::promtool;

/// A test in which `alert` fires at the given minutes, and not at the others.
fn case(alert: &str, series: &str, values: &str, minutes: &[(u32, bool)]) -> Value {
    let labels = format!(r#"alertname="{alert}",alertstate="firing",job_name=~"bill|""#);
    let expr = format!("count(ALERTS{{{labels}}}) or vector(0)");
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
    let succeeded = r#"fence_runs_total{job_name="bill",outcome="succeeded"}"#;
    let mut cases = vec![
        case("FenceJobFailing", succeeded, "1+1x30", &[(5, false), (25, false)]),
        // A success ends the first failure in time. The second lasts through a missed scrape.
        case(
            "FenceJobGivenUp",
            r#"fence_job_needs_operator{job_name="bill"}"#,
            "0+0x2 1+0x3 0+0x7 1+0x4 stale 1+0x5 0+0x9",
            &[(5, false), (10, false), (20, true), (25, true), (30, false)],
        ),
        // The first job is scheduled late.
        case("FenceNoJobs", "fence_jobs", "0+0x19 1+0x20", &[(5, false), (15, true), (25, false)]),
        // A restart of the dashboard, and then its end.
        case(
            "FenceStatusUnknown",
            "fence_jobs",
            "1+0x9 stale _x3 1+0x20 stale",
            &[(10, false), (15, false), (30, false), (50, true)],
        ),
    ];
    for (alert, gauge) in [("FenceWorkUnfinished", "unfinished"), ("FenceJobOverdue", "overdue")] {
        let series = format!(r#"fence_job_{gauge}{{job_name="bill"}}"#);
        // It keeps firing through a missed scrape at minute 20, and a restart from minute 29.
        let minutes = [(5, false), (15, true), (20, true), (30, true), (35, true), (50, false)];
        cases.push(case(
            alert,
            &series,
            "0+0x9 9+0x9 stale 9+0x7 stale _x3 9+0x9 0+0x20",
            &minutes,
        ));
    }
    for (alert, metric, labels) in [
        ("FenceJobFailing", "runs", r#",outcome="failed""#),
        ("FenceJobFailing", "runs", r#",outcome="panicked""#),
        ("FenceJobFailing", "start_failures", ""),
        ("FenceJobFailing", "given_up", ""),
        ("FenceLeaseLost", "leases_lost", ""),
        ("FenceLeaseLost", "takeovers", ""),
        ("FenceCommitUnknown", "unknown_commits", ""),
        ("FenceTokenSetBack", "token_setbacks", ""),
    ] {
        let series = format!(r#"fence_{metric}_total{{job_name="bill"{labels}}}"#);
        // In the second series, the event precedes the first scrape.
        for values in ["0+0x20 1+0x30", "_x20 1+0x30"] {
            cases.push(case(alert, &series, values, &[(10, false), (25, true), (45, false)]));
        }
        // An old event is not new after a missed scrape, or after a restart.
        for values in
            ["0 1+0x98 stale 1+0x60", "0 1+0x98 stale _x30 1+0x30", "0 1+0x98 stale 0+0x60"]
        {
            let minutes = [100, 105, 115, 120, 135, 145].map(|minute| (minute, false));
            cases.push(case(alert, &series, values, &minutes));
        }
    }
    cases.extend(after_a_day());
    cases.push(shards_alert_separately());
    cases
}

fn after_a_day() -> Vec<Value> {
    let age = r#"fence_job_oldest_work_age_seconds{job_name="bill"}"#;
    let paused = r#"fence_job_paused{job_name="bill"}"#;
    vec![
        // It is a day old at minute 10, a scrape is missed at minute 20, and it is done at 31.
        case(
            "FenceWorkOld",
            age,
            "85800+60x19 stale 87060+60x9 0+0x9",
            &[(5, false), (15, true), (20, true), (30, true), (35, false)],
        ),
        // The pause begins at minute 10, and the dashboard restarts at minute 700.
        case(
            "FenceJobPaused",
            paused,
            "0+0x9 1+0x689 stale _x3 1+0x795 0+0x9",
            &[(1445, false), (1455, true), (1505, false)],
        ),
        case("FenceJobPaused", paused, "1+0x1000 0+0x9 1+0x1000", &[(1445, false), (2000, false)]),
    ]
}

/// The dashboard of `eu` stops, and a job is overdue on `us`.
fn shards_alert_separately() -> Value {
    json!({
        "interval": "1m",
        "input_series": [
            { "series": r#"fence_jobs{fence="eu"}"#, "values": "1+0x9 stale" },
            { "series": r#"fence_jobs{fence="us"}"#, "values": "1+0x40" },
            { "series": r#"fence_job_overdue{fence="us",job_name="bill"}"#, "values": "1+0x40" },
        ],
        "promql_expr_test": [{
            "expr": "count by (alertname, fence) (ALERTS)",
            "eval_time": "30m",
            "exp_samples": [
                { "labels": r#"{alertname="FenceStatusUnknown",fence="eu"}"#, "value": 1 },
                { "labels": r#"{alertname="FenceJobOverdue",fence="us"}"#, "value": 1 },
            ],
        }],
    })
}

#[test]
fn the_alerts_fire_and_resolve() {
    promtool::test("alerts", "5m", &cases()).unwrap_or_else(|output| panic!("{output}"));
}
