//! Pausing, revoking and retiring, and their history entries.

use fence_runtime::admin::{
    Health,
    HistoryOutcome::{Failed, GivenUp, Paused, RaiseFloor, Resumed, Retire, Revoke},
};

use fence_tests::jobs::job;

use super::*;

fence_tests::conformance! { on postgres, sqlite, mysql, mariadb:
    actions_need_a_known_lease_and_are_recorded,
    retiring_ends_an_alert_and_keeps_attempts,
    a_fence_with_history_records_runs_and_its_own_actions,
}

async fn actions_need_a_known_lease_and_are_recorded<D: TestDb>(db: D) {
    let (rig, a, why) = (Rig::new(db).await, name("a"), "it's \\ é");
    let admin = &rig.admin;
    for result in [
        admin.pause(&a, why).await,
        admin.resume(&a, why).await,
        admin.revoke(&a, WAIT, why).await.map(drop),
        admin.raise_floor(&a, 9, WAIT, why).await.map(drop),
        admin.retire(&a, None, why).await,
        admin.trigger(&a, None, why).await.map(drop),
    ] {
        assert_fails(result, ErrorKind::Config, "no such lease");
    }
    assert_eq!(rig.count("leases").await, 0);

    rig.schedule("a", "").await;
    assert_fails(admin.pause(&a, "").await, ErrorKind::Config, "reason");
    admin.pause(&a, why).await.unwrap();
    assert_eq!(rig.report("a").await.health, Health::Paused);
    admin.resume(&a, why).await.unwrap();
    admin.revoke(&a, WAIT, why).await.unwrap();
    admin.create_with_floor(&name("b"), 70, WAIT, why).await.unwrap();
    assert_eq!(rig.db.fence_token("b").await, 70);

    let entries = rig.entries(HistoryQuery::new()).await;
    let kinds: Vec<_> = entries.iter().map(|entry| entry.outcome).collect();
    assert_eq!(kinds, [RaiseFloor, Revoke, Resumed, Paused]);
    assert!(entries.iter().all(|it| it.holder == "on-call" && it.detail.as_deref() == Some(why)));
    let kept = rig.db.int("SELECT MIN(kept_until - started_at) FROM fenced_job_history").await;
    assert_eq!(kept / HOUR, 90 * 24);
}

async fn retiring_ends_an_alert_and_keeps_attempts<D: TestDb>(db: D) {
    let rig = Rig::new(db).await;
    let retire = async |lease: &str, job: Option<&str>| {
        assert!(rig.report(lease).await.health.needs_attention());
        rig.admin.retire(&name(lease), job, "why").await.unwrap();
        let report = rig.report(lease).await;
        assert_eq!(report.health, Health::Ok, "{report:?}");
        report.jobs.iter().map(|job| job.retired).collect::<Vec<_>>()
    };
    rig.schedule("renamed", "").await;
    rig.schedule("renamed", "schedule_id=2, job='old', next_due_at=PAST").await;
    for job in ["bill", "old"] {
        rig.admin.trigger(&name("renamed"), Some(job), "why").await.unwrap();
    }
    let typo = rig.admin.retire(&name("renamed"), Some("odl"), "why").await;
    assert_fails(typo, ErrorKind::Config, "bill, old");
    assert_eq!(retire("renamed", Some("old")).await, [false, true]);
    assert_eq!(rig.pending().await, 1);

    rig.lease("given-up", "leased_until=PAST").await;
    rig.schedule("given-up", "").await;
    rig.attempt("given-up", "state='running', max_attempts=1").await;
    let once = format!("{ONCE}, {UNFINISHED}, work_key='l', outcome='lost', max_attempts=1");
    rig.attempt("given-up", &once).await;
    assert_eq!(retire("given-up", Some("bill")).await, [false]);
    assert_eq!(rig.count("work WHERE attempts = 1 AND version <> 1").await, 2);

    rig.lease("rerun", "outcome='failed: x'").await;
    rig.schedule("rerun", "").await;
    rig.attempt("rerun", &format!("{DROPPED}, outcome='failed: x'")).await;
    assert_eq!(retire("rerun", Some("bill")).await, [false]);

    for (lease, row) in [("failed", "outcome='failed: x'"), ("lost", "leased_until=PAST")] {
        rig.lease(lease, row).await;
        retire(lease, None).await;
    }
    assert_eq!(rig.count("history WHERE outcome = 'retire'").await, 5);
    // A later crash is reported again.
    rig.db
        .sql("UPDATE fenced_job_leases SET leased_until = acquired_at, ended_at = renewed_at")
        .await;
    assert_eq!(rig.report("lost").await.health, Health::Failing);
}

async fn a_fence_with_history_records_runs_and_its_own_actions<D: TestDb>(db: D) {
    let (rig, a) = (Rig::new(db).await, name("a"));
    let builder = rig.db.builder(rig.db.pool().clone()).history(Duration::from_secs(7200));
    let fence = builder.build().await.unwrap();
    let year = Duration::from_secs(365 * 86_400);
    let work = fence_runtime::Work::every(year, Duration::ZERO).max_attempts(1);
    let failing = job("a", |_| Box::pin(async { Err::<(), _>("no rates") })).work(work);
    fence.run(failing).await.unwrap_err();
    let job = rig.report("a").await.jobs.remove(0);
    assert_eq!(
        (job.health, job.last_error.as_deref()),
        (Health::GivenUp, Some("failed: no rates"))
    );

    fence.admin().retire(&a, None, "why").await.unwrap();
    fence.admin().pause(&a, "why").await.unwrap();
    assert_eq!(rig.report("a").await.health, Health::Paused);
    let mut kinds: Vec<_> =
        rig.entries(HistoryQuery::new()).await.iter().map(|it| it.outcome).collect();
    kinds.sort();
    assert_eq!(kinds, [Failed, GivenUp, Paused, Retire]);
    let kept = rig.db.int("SELECT MAX(kept_until - started_at) FROM fenced_job_history").await;
    assert_eq!(kept / HOUR, 2);
    assert_eq!(Some(rig.admin.trigger(&a, None, "why").await.unwrap().work_key), job.work_key);
}
