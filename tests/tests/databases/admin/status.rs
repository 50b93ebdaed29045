//! Health, pages and counts.

use fence_runtime::admin::Health::{self, Failing, GivenUp, Overdue, Paused, Running};

use super::*;

fence_tests::conformance! { on postgres, sqlite, mysql, mariadb:
    health_needs_no_replica,
    pages_have_each_matching_name_once,
}

async fn names<D: TestDb>(rig: &Rig<D>, mut query: StatusQuery) -> Vec<String> {
    let mut all = Vec::new();
    for _ in 0..50 {
        let page = rig.admin.status(&query.clone().limit(3)).await.unwrap();
        all.extend(page.leases.into_iter().map(|lease| lease.name));
        let Some(next) = page.next else { return all };
        query = query.after(next);
    }
    panic!("the pages do not end");
}

const LIVE: &str = "leased_until=FUTURE";
const FAILED: &str = "outcome='failed: é'";
const RUNS: &str = "state='running'";
const LATE: &str = "next_due_at=PAST";

/// Health, name, lease row, and the pairs of a schedule row and a work row if there is one.
type Case = (Health, &'static str, &'static str, Option<&'static str>, &'static [&'static str]);

/// In the order of a query by health.
const CASES: &[Case] = &[
    (GivenUp, "crashed-last", "leased_until=PAST", Some(""), &[RUNS, "max_attempts=1"]),
    (GivenUp, "dropped", FAILED, Some(""), &[DROPPED, FAILED, "max_attempts=1"]),
    (GivenUp, "missed", "", Some("required=1"), &[UNFINISHED, "cause='missed', attempts=0"]),
    (Overdue, "crashed", "leased_until=PAST", Some(""), &[RUNS, "retry_at=PAST"]),
    (Overdue, "deployed", "", Some(""), &["attempts=0, outcome='dropped', retry_at=PAST"]),
    (Overdue, "hung", LIVE, Some("overdue_at=PAST"), &[RUNS]),
    (Overdue, "late", "", Some(LATE), &[]),
    (Overdue, "late-retry", FAILED, Some(""), &[FAILED, "retry_at=PAST"]),
    (Overdue, "once", FAILED, None, &[ONCE, FAILED, "retry_at=PAST"]),
    (Failing, "backlog", "", Some("ordinal=1, catch_up=1, succeeded_at=NOW"), &[FAILED]),
    (Failing, "backoff", FAILED, Some(""), &[FAILED]),
    (Failing, "plain-failed", FAILED, None, &[]),
    (Failing, "plain-lost", "leased_until=PAST, outcome='succeeded'", None, &[]),
    (Failing, "retrying", LIVE, Some(""), &[RUNS, "attempts=2, max_attempts=2"]),
    (Failing, "shared", "outcome='lost', owner_token='p'", Some("succeeded_at=PAST"), &[]),
    (Failing, "taken", "leased_until=FUTURE, owner_token='p'", Some(""), &[RUNS]),
    (Paused, "paused", "paused='why'", Some(LATE), &[]),
    (Running, "catching-up", "leased_until=FUTURE, acquired_at=NOW", Some(""), &[RUNS]),
    (Running, "running", LIVE, Some(""), &[RUNS, "retry_at=PAST, max_attempts=1"]),
    (Health::Ok, "dismissed", FAILED, Some(""), &[UNFINISHED, FAILED, "state='dismissed'"]),
    (Health::Ok, "due", "", Some("next_due_at=NOW, max_attempts=1"), &[]),
    (Health::Ok, "plain", "outcome='succeeded'", None, &[]),
    (Health::Ok, "retired", FAILED, Some("state='retired'"), &[DROPPED, FAILED]),
];

async fn health_needs_no_replica<D: TestDb>(db: D) {
    let (rig, mut found) = (Rig::new(db).await, Vec::new());
    for (_, lease, row, schedule, work) in CASES {
        rig.lease(lease, row).await;
        if let Some(schedule) = schedule {
            rig.schedule(lease, schedule).await;
        }
        if !work.is_empty() {
            rig.attempt(lease, &work.join(", ")).await;
        }
        found.push((rig.report(lease).await.health, *lease));
    }
    assert_eq!(found, Vec::from_iter(CASES.iter().map(|case| (case.0, case.1))));
    let all: Vec<_> = CASES.iter().map(|case| case.1).collect();
    assert_eq!(names(&rig, StatusQuery::new().health(Health::ALL)).await, all);
    assert_eq!(names(&rig, StatusQuery::new().attention()).await, all[..17]);

    rig.schedule("never-held", "next_due_at=PAST").await;
    let n = rig.admin.counts(&StatusQuery::new()).await.unwrap();
    let counts = [n.total, n.given_up, n.overdue, n.failing, n.paused, n.running, n.ok];
    assert_eq!(counts, [24, 3, 7, 7, 1, 2, 4]);
    let patient = rig.admin.with_grace_period(Duration::MAX);
    assert_eq!(patient.counts(&StatusQuery::new()).await.unwrap().overdue, 0);

    let job = rig.report("backoff").await.jobs.remove(0);
    assert_eq!((job.attempts, job.last_error.as_deref()), (1, Some("failed: é")));
    assert!(job.next_retry.is_some() && job.next_run == job.next_retry);
    let job = rig.report("crashed-last").await.jobs.remove(0);
    assert_eq!((job.given_up.as_deref(), job.last_error.as_deref()), (Some("k"), Some("lost")));
    assert_eq!(job.next_retry, None);
}

async fn pages_have_each_matching_name_once<D: TestDb>(db: D) {
    let rig = Rig::new(db).await;
    let all = ["B", "a%", "a'b", "a:1", "a:2", "a:3", "a:4", "a:é", "a;", "a_", "é"];
    for (n, lease) in all.iter().enumerate() {
        if n % 3 != 0 {
            rig.lease(lease, "").await;
        }
        if n % 3 != 1 {
            rig.schedule(lease, "").await;
        }
    }
    for n in 10..35 {
        rig.attempt(
            "a:2",
            &format!("{ONCE}, {RUNS}, work_key='{n}', attempts={n}, max_attempts=34"),
        )
        .await;
    }
    let query = StatusQuery::new;
    for (query, expected) in [
        (query(), &all[..]),
        (query().prefix("a:"), &all[3..8]),
        (query().prefix("a_"), &["a_"]),
        (query().prefix("é"), &["é"]),
        (query().prefix(char::MAX), &[]),
        (query().search("%"), &["a%"]),
        (query().search("b"), &["B", "a'b"]),
        (query().prefix("a").search("é"), &["a:é"]),
    ] {
        assert_eq!(rig.admin.counts(&query).await.unwrap().total, expected.len() as u64);
        assert_eq!(names(&rig, query).await, expected);
    }
    let crowded = rig.report("a:2").await;
    assert_eq!((crowded.health, crowded.jobs.len(), crowded.omitted_jobs), (GivenUp, 20, 5));
    for (query, why) in [(query().search("\0"), "NUL"), (query().attention().after("a"), "cursor")]
    {
        assert_fails(rig.admin.status(&query).await, ErrorKind::Config, why);
    }
}

#[tokio::test]
async fn json_has_names_and_rfc_3339_times() {
    let db = fence_tests::servers::sqlite().await;
    let rig = Rig::new(db).await;
    rig.lease("a", "ended_at=9223372036854775807").await;
    rig.schedule("a", "next_due_at=1500000").await;
    rig.attempt("a", DROPPED).await;
    let json = serde_json::to_value(rig.report("a").await).unwrap();
    assert_eq!(json["health"], "given_up");
    assert_eq!(json["jobs"][0]["next_run"], "1970-01-01T00:00:01.5Z");
    assert_eq!(json["lease"]["ended_at"], "9999-12-30T00:00:00Z");
}
