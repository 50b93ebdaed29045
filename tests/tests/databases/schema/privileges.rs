//! Every service needs the same privileges, and one GRANT from an error gives it all of them.

use std::time::{Duration, SystemTime};

use fence_runtime::{
    Admin, ErrorKind, Work,
    admin::{HistoryQuery, Selector, StatusQuery, UnfinishedQuery},
};
use fence_tests::{
    conformance,
    jobs::{half_done, token_of},
    servers::TestDb,
};

use super::upgrade::{
    load,
    roles::{GRANTS, create_user, drop_user, grant_in},
};

conformance! { on postgres, mysql, mariadb:
    the_printed_grant_is_enough_for_every_feature,
    each_privilege_is_checked,
    a_reader_needs_select_on_every_table,
    a_login_that_may_not_migrate_is_told_both_steps,
    a_hidden_table_may_also_be_missing,
}

const YEAR: Duration = Duration::from_hours(365 * 24);
/// MySQL lets a login use a database only if it has some privilege there.
const OWN_TABLE: &str = "SELECT ON own";

#[test]
fn the_manual_lists_them() {
    let page = include_str!("../../../../fence-runtime/docs/api/migrate.md");
    for (privileges, table) in GRANTS.map(|it| it.split_once(" ON ").unwrap()) {
        let is_its_row = |row: &str| {
            row.contains(&format!("`{table}`")) && row.ends_with(&format!("| {privileges} |"))
        };
        assert!(page.lines().any(is_its_row), "{table}");
    }
}

async fn the_printed_grant_is_enough_for_every_feature<D: TestDb>(db: D) {
    let prefix = "p".repeat(32);
    db.builder(db.pool().clone()).table_prefix(&prefix).build().await.unwrap();
    db.sql("CREATE TABLE own (id int)").await;
    let (user, pool) = create_user(&db, &[OWN_TABLE]).await;
    let service = || fence_tests::builder(pool.clone()).table_prefix(&prefix);
    let error = service().build().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Schema);
    assert_eq!(service().doctor().await.unwrap().errors, [error.to_string()]);
    db.sql(grant_in(&error)).await;

    let fence = service().migrate().receipts().history(YEAR).build().await.unwrap();
    let yearly = || Work::every(YEAR, Duration::ZERO).starts(SystemTime::UNIX_EPOCH + YEAR * 50);
    fence.run(token_of("delayed").work(yearly().delay(YEAR)).generation(1)).await.unwrap();
    assert!(fence.run(half_done("steps")).await.unwrap_err().to_string().ends_with("closed"));
    fence.released().await;
    // A replica of the last release reads this table.
    let readers = format!("SELECT 1 FROM {prefix}fenced_job_period_readers");
    D::run(&mut pool.acquire().await.unwrap(), &readers).await.unwrap();
    let runs = fence.scheduler().job(|| token_of("due").work(yearly())).run_due().await.unwrap();
    assert_eq!(runs.succeeded, 1);
    fence.admin().retire(&"delayed".parse().unwrap(), None, "why").await.unwrap();
    fence.prune().await.unwrap();
    drop_user(&db, &user).await;
}

async fn each_privilege_is_checked<D: TestDb>(db: D) {
    db.fence().await;
    // The last grant is only for the last release.
    let (_, needed) = GRANTS.split_last().unwrap();
    let (user, pool) = create_user(&db, needed).await;
    let service = || fence_tests::builder(pool.clone());
    service().build().await.unwrap();
    for (privileges, table) in needed.iter().map(|it| it.split_once(" ON ").unwrap()) {
        for privilege in privileges.split(", ") {
            db.sql(format!("REVOKE {privilege} ON {table} FROM {user}")).await;
            let error = service().build().await.expect_err(privilege);
            let message = error.to_string();
            assert!(message.split_once("GRANT ").unwrap().0.contains(table), "{message}");
            db.sql(grant_in(&error)).await;
        }
    }
    service().build().await.unwrap();
    drop_user(&db, &user).await;
}

async fn a_reader_needs_select_on_every_table<D: TestDb>(db: D) {
    let fence = db.fence().await;
    fence.run(half_done("steps")).await.unwrap_err();
    let yearly = Work::every(YEAR, Duration::ZERO).name("yearly");
    fence.run(token_of("yearly").work(yearly)).await.unwrap();
    let (user, pool) = create_user(&db, &["SELECT ON fenced_job_leases"]).await;
    let error = Admin::builder(pool.clone()).build().await.unwrap_err();
    let grant = grant_in(&error);
    assert!(["INSERT", "UPDATE", "DELETE", "EXECUTE"].iter().all(|it| !grant.contains(it)));
    db.sql(grant).await;

    let admin = Admin::builder(pool.clone()).build().await.unwrap();
    assert_eq!(admin.status(&StatusQuery::new()).await.unwrap().leases.len(), 2);
    admin.history(&HistoryQuery::new()).await.unwrap();
    admin.recent_periods("yearly").await.unwrap();
    admin.unfinished(&UnfinishedQuery::new()).await.unwrap();
    // A privilege that is revoked later gives an error too, not a report without that table.
    for table in ["steps", "delays", "live_names", "work", "schedules"] {
        admin.jobs(&Selector::all()).await.unwrap();
        db.sql(format!("REVOKE SELECT ON fenced_job_{table} FROM {user}")).await;
        let error = admin.jobs(&Selector::all()).await.expect_err(table);
        assert!(error.kind() == ErrorKind::Schema && error.to_string().contains(table), "{error}");
        db.sql(grant_in(&Admin::builder(pool.clone()).build().await.unwrap_err())).await;
    }

    db.sql(format!("REVOKE SELECT ON fenced_job_history FROM {user}")).await;
    admin.recent_periods("yearly").await.unwrap_err();
    db.sql(format!("GRANT SELECT ON fenced_job_history TO {user}")).await;

    let lease = "steps".parse().unwrap();
    let error = admin.pause(&lease, "why").await.unwrap_err();
    assert_eq!(db.int("SELECT count(paused) FROM fenced_job_leases").await, 0);
    db.sql(grant_in(&error)).await;
    admin.pause(&lease, "why").await.unwrap();
    admin.revoke(&lease, YEAR, "why").await.unwrap();
    admin.retire(&lease, None, "why").await.unwrap();
    D::run(&mut pool.acquire().await.unwrap(), "DELETE FROM fenced_job_done").await.unwrap_err();
    drop_user(&db, &user).await;
}

async fn a_login_that_may_not_migrate_is_told_both_steps<D: TestDb>(db: D) {
    load(&db, 2).await;
    let (user, pool) = create_user(&db, &GRANTS[..3]).await;
    let service = || fence_tests::builder(pool.clone()).migrate();
    let error = service().build().await.unwrap_err();
    assert!(error.to_string().contains("Run `fence migrate` as the owner"), "{error}");
    db.fence().await;
    db.sql(grant_in(&error)).await;
    assert_eq!(service().build().await.unwrap().run(token_of("nightly")).await.unwrap(), 2);
    drop_user(&db, &user).await;
}

async fn a_hidden_table_may_also_be_missing<D: TestDb>(db: D) {
    load(&db, 8).await;
    let (user, pool) = create_user(&db, &GRANTS[..12]).await;
    let service = || fence_tests::builder(pool.clone());
    let error = service().build().await.unwrap_err();
    let message = error.to_string();
    assert!(message.contains("delays") && message.contains("`fence migrate`"), "{error}");
    db.fence().await;
    // On PostgreSQL, the migration copies the privileges.
    if D::NAME != "postgres" {
        db.sql(grant_in(&error)).await;
    }
    service().build().await.unwrap();
    drop_user(&db, &user).await;
}
