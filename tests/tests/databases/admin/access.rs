//! Older schemas, table prefixes, missing privileges, and sharing a fence's connections.

use fence_runtime::admin::Health;
use fence_tests::{
    app::eventually,
    jobs::{half_done, token_of},
    servers::postgres,
};

use super::*;
use crate::schema::upgrade::roles::{create_user, drop_user};

fence_tests::conformance! { on postgres, sqlite, mysql, mariadb:
    format_2_has_leases_and_actions_until_it_is_migrated,
}

mod servers {
    use super::*;
    fence_tests::conformance! { on postgres, mysql, mariadb:
        a_missing_privilege_never_looks_healthy,
        steps_need_the_privileges_in_the_manual,
    }
}

async fn format_2_has_leases_and_actions_until_it_is_migrated<D: TestDb>(db: D) {
    let (prefix, a, all) = ("p".repeat(32), name("a"), StatusQuery::new());
    let build = |pool| Admin::<D::Db>::builder(pool).table_prefix(&prefix).build();
    assert_fails(build(db.pool().clone()).await, ErrorKind::Schema, "there is no table");
    let steps = fence_runtime::migrate::steps::<D::Db>(None, &prefix).unwrap();
    for step in &steps[..3] {
        db.sql(&step.sql).await;
    }
    let admin = build(db.pool().clone()).await.unwrap();
    admin.create_with_floor(&a, 5, WAIT, "why").await.unwrap();
    admin.pause(&a, "why").await.unwrap();
    admin.retire(&a, None, "why").await.unwrap();
    let page = admin.status(&all).await.unwrap();
    assert_eq!((page.has_schedules, page.leases[0].health), (false, Health::Paused));
    assert_fails(admin.history(&HistoryQuery::new()).await, ErrorKind::Schema, "migration 6");
    assert_fails(admin.trigger(&a, None, "why").await, ErrorKind::Schema, "migration 8");
    if D::NAME != "sqlite" {
        let grants = ["leases", "done"].map(|it| format!("SELECT ON {prefix}fenced_job_{it}"));
        let (user, pool) = create_user(&db, &[&grants[0], &grants[1]]).await;
        assert_eq!(build(pool).await.unwrap().counts(&all).await.unwrap().paused, 1);
        drop_user(&db, &user).await;
    }

    for step in &steps[3..] {
        db.sql(&step.sql).await;
    }
    admin.resume(&a, "why").await.unwrap();
    assert_eq!(admin.history(&HistoryQuery::new()).await.unwrap().entries.len(), 1);
}

async fn a_missing_privilege_never_looks_healthy<D: TestDb>(db: D) {
    let (rig, all) = (Rig::new(db).await, StatusQuery::new());
    rig.lease("a", "").await;
    rig.schedule("a", "next_due_at=PAST").await;
    let grants = ["SELECT ON fenced_job_leases", "SELECT ON fenced_job_done"];
    let (user, pool) = create_user(&rig.db, &grants).await;
    let admin = Admin::builder(pool).build().await.unwrap();
    assert_fails(admin.counts(&all).await, ErrorKind::Schema, "GRANT SELECT");
    assert_fails(admin.status(&all).await, ErrorKind::Schema, "fenced_job_");
    let grant = |what, table| rig.db.sql(format!("GRANT {what} ON fenced_job_{table} TO {user}"));
    grant("SELECT", "history").await;
    for table in ["import", "names", "schedules", "work"] {
        assert_fails(admin.status(&all).await, ErrorKind::Schema, "GRANT SELECT");
        grant("SELECT", table).await;
    }
    assert_eq!(admin.status(&all).await.unwrap().leases[0].health, Health::Overdue);
    admin.history(&HistoryQuery::new()).await.unwrap();

    // A job's periods do not need the history. On MySQL and MariaDB, every report does.
    rig.db.sql(format!("REVOKE SELECT ON fenced_job_history FROM {user}")).await;
    let job = &rig.report("a").await.jobs[0].job;
    if D::NAME == "postgres" {
        assert!(admin.recent_periods(job).await.unwrap().schedule.is_some());
    } else {
        assert_fails(admin.counts(&all).await, ErrorKind::Schema, "fenced_job_history");
    }
    grant("SELECT", "history").await;

    grant("INSERT, UPDATE", "leases").await;
    assert_fails(admin.pause(&name("a"), "why").await, ErrorKind::Schema, "fenced_job_history");
    assert_eq!(rig.report("a").await.health, Health::Overdue);
    // The manual's privileges are enough.
    grant("INSERT", "history").await;
    for table in ["schedules", "spans", "work"] {
        grant("SELECT, INSERT, UPDATE, DELETE", table).await;
    }
    admin.trigger(&name("a"), None, "why").await.unwrap();
    admin.retire(&name("a"), None, "why").await.unwrap();
    // Retiring this job must list its due periods.
    rig.lease("b", "").await;
    let behind = format!("next_due_at=0, due_after=0, assigned_until={}", rig.now - 48 * HOUR);
    rig.schedule("b", &format!("required=1, {behind}")).await;
    rig.db.sql(format!("REVOKE INSERT ON fenced_job_work FROM {user}")).await;
    assert_fails(admin.retire(&name("b"), None, "why").await, ErrorKind::Schema, "GRANT");
    assert_eq!(rig.report("b").await.health, Health::Overdue);
    if D::NAME == "postgres" {
        rig.db.sql("ALTER TABLE fenced_job_work ENABLE ROW LEVEL SECURITY").await;
        assert_fails(admin.counts(&all).await, ErrorKind::Schema, "row-level security");
    }
    drop_user(&rig.db, &user).await;
}

async fn steps_need_the_privileges_in_the_manual<D: TestDb>(db: D) {
    db.fence().await;
    let grants = [
        "SELECT, INSERT, UPDATE ON fenced_job_leases",
        "SELECT, INSERT, DELETE ON fenced_job_done",
    ];
    let (user, pool) = create_user(&db, &grants).await;
    let fence = db.builder(pool).build().await.unwrap();
    let error = async || fence.run(half_done("pay")).await.unwrap_err().to_string();
    // Each error names what is missing, until nothing is.
    let mut missing = vec![
        ("SELECT, INSERT, UPDATE, DELETE", "schedules"),
        ("SELECT, INSERT, UPDATE, DELETE", "names"),
        ("SELECT, INSERT, UPDATE, DELETE", "spans"),
        ("SELECT, INSERT, UPDATE, DELETE", "work"),
        ("SELECT", "import"),
        ("SELECT, INSERT, DELETE", "steps"),
    ];
    while !missing.is_empty() {
        let error = error().await;
        let named = missing.iter().position(|(what, table)| {
            error.contains(&format!("GRANT {what} ON")) && error.contains(&format!("_job_{table}"))
        });
        let (what, table) = missing.remove(named.unwrap_or_else(|| panic!("{error}")));
        db.sql(format!("GRANT {what} ON fenced_job_{table} TO {user}")).await;
    }
    assert!(error().await.ends_with("closed"));
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_steps").await, 2);

    // A dismissal keeps the steps, so it needs no privilege on them. Starting afresh does.
    let yearly =
        fence_runtime::Work::every(std::time::Duration::from_hours(24 * 365), Default::default());
    fence.run(half_done("sync").work(yearly.max_attempts(1))).await.unwrap_err();
    fence.released().await;
    let key = db.text("SELECT work_key FROM fenced_job_work WHERE lease_name = 'sync'").await;
    let (admin, sync, key) = (fence.admin(), name("sync"), key.unwrap());
    db.sql(format!("REVOKE SELECT, DELETE ON fenced_job_steps FROM {user}")).await;
    db.sql(format!("GRANT SELECT, INSERT ON fenced_job_history TO {user}")).await;
    assert_eq!(admin.dismiss(&sync, None, None, "why").await.unwrap(), 1);
    for privilege in ["SELECT", "DELETE"] {
        let afresh = admin.rerun_afresh(&sync, None, &key, "why").await;
        assert_fails(afresh, ErrorKind::Schema, "fenced_job_steps");
        assert!(admin.rerun(&sync, None, &key, "why").await.is_err());
        db.sql(format!("GRANT {privilege} ON fenced_job_steps TO {user}")).await;
    }
    assert_eq!(db.int("SELECT count(request_id) FROM fenced_job_work").await, 0);
    admin.rerun_afresh(&sync, None, &key, "why").await.unwrap();
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_steps").await, 2);
    drop_user(&db, &user).await;
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn slow_reports_leave_connections_for_jobs() {
    let db = postgres().await;
    let fence = db.fence().await;
    let mut lock = db.session("lock").await;
    lock.ok("BEGIN; LOCK TABLE fenced_job_history").await;
    let waiting = "SELECT COUNT(*) FROM pg_stat_activity \
                   WHERE datname = current_database() AND wait_event_type = 'Lock'";
    let (admin, query) = (fence.admin(), HistoryQuery::new());
    let reports = futures_util::future::try_join_all((0..8).map(|_| admin.history(&query)));
    let (reports, ()) = tokio::join!(reports, async {
        eventually("two reports wait", || async { db.int(waiting).await >= 2 }).await;
        fence.run(token_of("a")).await.unwrap();
        assert!(db.int(waiting).await <= 2);
        lock.ok("COMMIT").await;
    });
    reports.unwrap();
}
