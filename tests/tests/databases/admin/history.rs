//! Pages of the history, and the outcome of runs that recorded none.

use fence_runtime::admin::HistoryOutcome::{Failed, Lost, Revoke, Revoked, Running};

use super::*;

fence_tests::conformance! { on postgres, sqlite, mysql, mariadb:
    an_open_run_follows_its_lease,
    filtered_pages_have_each_entry_once,
}

async fn an_open_run_follows_its_lease<D: TestDb>(db: D) {
    let rig = Rig::new(db).await;
    for (lease, until) in [("crashed", "PAST"), ("live", "FUTURE"), ("revoked", "FUTURE")] {
        rig.lease(lease, &format!("leased_until={until}, fence_token=2")).await;
        rig.run(lease, "fence_token=2").await;
    }
    rig.run("revoked", "id='earlier'").await;
    rig.fence.admin().revoke(&name("revoked"), WAIT, "why").await.unwrap();
    let entries = rig.entries(HistoryQuery::new().limit(1)).await;
    let ends: Vec<_> = entries.iter().map(|it| (it.outcome, it.ended_at.is_some())).collect();
    assert_eq!(ends[0], (Revoke, false));
    assert_eq!(ends[1..], [(Revoked, true), (Lost, false), (Running, false), (Lost, true)]);
    assert_eq!(rig.entries(HistoryQuery::new().outcomes(&[Lost])).await.len(), 2);
}

async fn filtered_pages_have_each_entry_once<D: TestDb>(db: D) {
    let rig = Rig::new(db).await;
    // More than one slice of a search, with seven entries at each instant.
    let rows = (1..=2500).map(|n| {
        let outcome = if n % 50 == 0 { "failed" } else { "succeeded" };
        format!(
            "('l{}', {n}, 'o', 'j{}', 'k{n}', 'a', {}, '{outcome}', FAR)",
            n / 1000,
            n % 2,
            n / 7
        )
    });
    let rows = rows.collect::<Vec<_>>().join(",").replace("FAR", &(rig.now + HOUR).to_string());
    let columns = "lease_name, fence_token, id, job, work_key, holder, started_at, outcome";
    rig.db
        .sql(format!("INSERT INTO fenced_job_history ({columns}, kept_until) VALUES {rows}"))
        .await;
    let (query, at) = (HistoryQuery::new, |us| UNIX_EPOCH + Duration::from_micros(us));
    type Matches = fn(&i64) -> bool;
    let cases: [(_, Matches); 6] = [
        (query().since(at(141)).until(at(144)).limit(4), |n| (987..1008).contains(n)),
        (query().outcomes(&[Failed]).limit(45), |n| n % 50 == 0),
        (query().lease(&name("l2")).job("j1").limit(99), |n| *n > 2000 && n % 2 == 1),
        (query().work_key("k1"), |n| *n == 1),
        (query().work_key_prefix("k49"), |n| *n == 49 || n / 10 == 49),
        (query().job("none"), |_| false),
    ];
    for (query, matches) in cases {
        let tokens: Vec<_> =
            rig.entries(query).await.iter().flat_map(|it| it.fence_token).collect();
        assert_eq!(tokens, (1..=2500).rev().filter(matches).collect::<Vec<_>>());
    }
    assert_fails(rig.admin.history(&query().after("1:1:1:é")).await, ErrorKind::Config, "cursor");
}
