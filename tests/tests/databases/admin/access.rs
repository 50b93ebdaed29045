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
    assert_fails(admin.trigger(&a, None, "why").await, ErrorKind::Schema, "migration 6");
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
    rig.state("a", "next_at=PAST").await;
    let grants = ["SELECT ON fenced_job_leases", "SELECT ON fenced_job_done"];
    let (user, pool) = create_user(&rig.db, &grants).await;
    let admin = Admin::builder(pool).build().await.unwrap();
    assert_fails(admin.counts(&all).await, ErrorKind::Schema, "GRANT SELECT");
    assert_fails(admin.status(&all).await, ErrorKind::Schema, "fenced_job_state");
    let grant = |what, table| rig.db.sql(format!("GRANT {what} ON fenced_job_{table} TO {user}"));
    for table in ["state", "requests", "history"] {
        grant("SELECT", table).await;
    }
    assert_eq!(admin.status(&all).await.unwrap().leases[0].health, Health::Overdue);
    admin.history(&HistoryQuery::new()).await.unwrap();

    grant("INSERT, UPDATE", "leases").await;
    assert_fails(admin.pause(&name("a"), "why").await, ErrorKind::Schema, "fenced_job_history");
    assert_eq!(rig.report("a").await.health, Health::Overdue);
    // The manual's privileges are enough.
    grant("INSERT", "history").await;
    grant("UPDATE, DELETE", "state").await;
    grant("INSERT, DELETE", "requests").await;
    admin.trigger(&name("a"), None, "why").await.unwrap();
    admin.retire(&name("a"), None, "why").await.unwrap();
    rig.lease("b", "").await;
    rig.state("b", "next_at=PAST").await;
    let owed = "settled 0 \nopen 1 2 3 0 0 0 key every 1d\nrules 0 0 0 0 2\n";
    rig.db.sql(format!("UPDATE fenced_job_state SET checkpoint = '{owed}'")).await;
    assert_fails(admin.retire(&name("b"), None, "why").await, ErrorKind::Schema, "GRANT INSERT");
    assert_eq!(rig.report("b").await.health, Health::Overdue);
    if D::NAME == "postgres" {
        rig.db.sql("ALTER TABLE fenced_job_state ENABLE ROW LEVEL SECURITY").await;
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
    for (what, table) in [("UPDATE, DELETE", "state"), ("DELETE", "steps")] {
        let error = error().await;
        assert!(error.contains(&format!("GRANT SELECT, INSERT, {what} ON")), "{error}");
        db.sql(format!("GRANT SELECT, INSERT, {what} ON fenced_job_{table} TO {user}")).await;
    }
    assert!(error().await.ends_with("closed"));
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_steps").await, 2);

    // An operator who cannot delete the steps of a period does not dismiss it.
    let daily =
        fence_runtime::Work::every(std::time::Duration::from_hours(24 * 365), Default::default());
    fence.run(half_done("sync").work(daily.max_attempts(1))).await.unwrap_err();
    let admin = db.fence().await.admin();
    admin
        .retire_selected(&fence_runtime::admin::Selector::all().lease(&name("sync")), "why", |_| ())
        .await
        .unwrap();
    db.sql(format!("REVOKE SELECT ON fenced_job_steps FROM {user}")).await;
    for table in ["requests", "history"] {
        db.sql(format!("GRANT SELECT, INSERT, DELETE ON fenced_job_{table} TO {user}")).await;
    }
    let dismissed = fence.admin().dismiss(&name("sync"), None, None, "why").await;
    assert_fails(dismissed, ErrorKind::Schema, "deletes its steps");
    drop_user(&db, &user).await;
}

#[tokio::test]
async fn slow_reports_leave_connections_for_jobs() {
    let Some(db) = postgres().await else { return };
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
