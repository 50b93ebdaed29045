//! The privileges of operators, and sharing a fence's connections.

use fence_runtime::admin::Health;
use fence_tests::{app::eventually, jobs::token_of, servers::postgres};

use super::*;
use crate::schema::upgrade::roles::{GRANTS, create_user, drop_user};

fence_tests::conformance! { on postgres, mysql, mariadb: a_missing_privilege_never_looks_healthy }

async fn a_missing_privilege_never_looks_healthy<D: TestDb>(db: D) {
    let (rig, all) = (Rig::new(db).await, StatusQuery::new());
    rig.lease("a", "").await;
    rig.schedule("a", "next_due_at=PAST").await;
    let grants = GRANTS.map(|it| format!("SELECT ON {}", it.split_once(" ON ").unwrap().1));
    let (user, pool) = create_user(&rig.db, &grants.each_ref().map(String::as_str)).await;
    let admin = Admin::builder(pool).build().await.unwrap();
    let grant = |what, table| rig.db.sql(format!("GRANT {what} ON fenced_job_{table} TO {user}"));
    assert_eq!(admin.status(&all).await.unwrap().leases[0].health, Health::Overdue);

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
