//! `fence status --check` and the paging rules of `examples/alerts.yml` agree on real incidents.
//!
//! Each database must give the expected result at every minute. On PostgreSQL, where another
//! process sees the test's clock, that result is the command's, and promtool gets the gauges.

mod cases;
#[path = "../../simulation/clock.rs"]
pub(crate) mod clock;
mod failing_periods;
mod manual;
mod service;

use std::collections::{BTreeMap, BTreeSet};

use fence_runtime::admin::Health;
use fence_tests::conformance;
use serde_json::{Value, json};

use self::{
    cases::Case,
    clock::Settable,
    service::{Sample, Service},
};
use crate::promtool;

/// The longest `for:` of a paging rule, in minutes.
const PENDING: usize = 5;
const IS_PAGING: &str = r#"group(ALERTS{severity="page",alertstate="firing"}) or vector(0)"#;

conformance! { on postgres, sqlite, mysql, mariadb:
    the_check_and_the_pages_agree,
    only_a_period_that_keeps_failing_pages,
    pages_come_when_the_manual_says,
}

async fn the_check_and_the_pages_agree<D: Settable>(db: D) {
    play(db, "paging", cases::all()).await;
}

async fn only_a_period_that_keeps_failing_pages<D: Settable>(db: D) {
    play(db, "failing-periods", failing_periods::all()).await;
}

async fn pages_come_when_the_manual_says<D: Settable>(db: D) {
    play(db, "paging-times", manual::all()).await;
}

/// `folder` gets the files for promtool.
async fn play<D: Settable>(db: D, folder: &str, cases: Vec<Case>) {
    let mut service = Service::new(db).await;
    let mut faults = Vec::new();
    let mut tests = Vec::new();
    for case in cases {
        println!("{}", case.name);
        let samples = service.play(&case).await;
        let minutes = 1..=samples.len();
        let failed = Vec::from_iter(minutes.clone().filter(|it| samples[it - 1].fails_check));
        let expected = Vec::from_iter(minutes.filter(|it| case.fails.contains(it)));
        let health = samples.last().unwrap().health;
        if failed != expected || health != case.health {
            faults.push(format!("{}: fails at {failed:?}, and ends as {health:?}", case.name));
        }
        tests.push(pages_follow_the_check(&case.name, &samples));
    }
    if D::NAME == "postgres" {
        faults.extend(promtool::test(folder, "1m", &tests).err());
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn every_health_has_a_case_for_required_and_other_jobs() {
    for is_required in [false, true] {
        let cases = cases::of_any_job(is_required);
        let covered = BTreeSet::from_iter(cases.iter().filter_map(|it| it.health));
        assert_eq!(Vec::from_iter(covered), Health::ALL);
    }
}

/// Nothing pages while the check passes, and a rule does once a failure outlasts [`PENDING`]. An
/// overdue job pages at once.
fn pages_follow_the_check(name: &str, samples: &[Sample]) -> Value {
    let mut series = BTreeMap::new();
    let mut checks = Vec::new();
    let mut failures = 0;
    for (minute, sample) in samples.iter().enumerate() {
        for line in sample.gauges.lines().filter(|line| line.starts_with("fence_")) {
            let (name, value) = line.rsplit_once(' ').unwrap();
            series.entry(name).or_insert_with(|| vec!["stale"; samples.len()])[minute] = value;
        }
        failures = if sample.fails_check { failures + 1 } else { 0 };
        let is_overdue = sample.health == Some(Health::Overdue);
        if failures == 0 || failures > PENDING || is_overdue {
            // promtool reports a failure with its expression.
            checks.push(json!({
                "expr": format!("{IS_PAGING} # {name}"),
                "eval_time": format!("{minute}m"),
                "exp_samples": [{ "labels": "{}", "value": u8::from(sample.fails_check) }],
            }));
        }
    }
    let series =
        series.iter().map(|(name, all)| json!({ "series": name, "values": all.join(" ") }));
    json!({
        "name": name,
        "interval": "1m",
        "input_series": Vec::from_iter(series),
        "promql_expr_test": checks,
    })
}
