//! A slow report is on the server once, and ends there when its client stops waiting.

use std::time::Duration;

use fence_runtime::{Admin, admin::Selector};
use fence_tests::{
    app::eventually,
    conformance,
    proxy::Proxy,
    rows,
    servers::{PostgresDb, TestDb},
    stepper::within,
    witness,
};
use sqlx::{Postgres, pool::PoolOptions};

use crate::support::{now, schedule};

const TIMEOUT: Duration = Duration::from_secs(2);

conformance! { on postgres, sqlite, mysql, mariadb: a_report_that_times_out_ends_on_the_server }

mod servers {
    use super::*;

    conformance! { on postgres, mysql, mariadb: a_shorter_timeout_of_the_session_stays }
}

mod network {
    use super::*;

    conformance! { on postgres:
        a_slow_report_is_sent_once,
        slow_reports_do_not_stop_a_retry,
        a_connection_that_died_before_a_report_is_replaced,
    }
}

/// Makes the first query of `Admin::jobs` compute for hours.
async fn make_reports_endless<D: TestDb>(db: &D) {
    db.fence().await;
    db.sql(schedule("a", now())).await;
    let numbers = Vec::from_iter((0..1000).map(|n| format!("({n})"))).join(", ");
    db.sql(format!("CREATE TABLE n (n int); INSERT INTO n VALUES {numbers}")).await;
    db.sql(
        "ALTER TABLE fenced_job_schedules RENAME TO schedules;
         CREATE VIEW fenced_job_schedules AS SELECT * FROM schedules s WHERE
            (SELECT sum(a.n + b.n + c.n + d.n + s.version) FROM n a, n b, n c, n d) > 0",
    )
    .await;
}

async fn a_report_that_times_out_ends_on_the_server<D: TestDb>(db: D) {
    make_reports_endless(&db).await;
    witness::real_time(&db, TIMEOUT).await;
    let builder = Admin::builder(db.pool_as("operator", 1)).response_timeout(TIMEOUT);
    let error = builder.build().await.unwrap().jobs(&Selector::all()).await.unwrap_err();
    assert!(error.to_string().contains("a query timed out"), "{error}");

    // Each of these waits for the readers of the table.
    if D::NAME == "sqlite" {
        db.sql("DELETE FROM n").await;
        let checkpoint = async || db.sql("PRAGMA wal_checkpoint(TRUNCATE)").await.values;
        let has_ended = async || checkpoint().await[0][0].as_deref() == Some("0");
        eventually("the report has ended", has_ended).await;
    } else {
        db.session("test").await.ok("TRUNCATE TABLE n").await;
    }
}

async fn a_shorter_timeout_of_the_session_stays<D: TestDb>(db: D) {
    make_reports_endless(&db).await;
    witness::real_time(&db, TIMEOUT).await;
    let (setting, message) = match db.product() {
        "postgres" => ("SET statement_timeout = '1s'", "statement timeout"),
        "mysql" => ("SET max_execution_time = 1000", "maximum statement execution time"),
        _ => ("SET max_statement_time = 1", "max_statement_time"),
    };
    let pool = PoolOptions::<D::Db>::new().after_connect(move |conn, _| {
        Box::pin(async move {
            D::run(conn, setting).await.unwrap();
            Ok(())
        })
    });
    let admin = Admin::builder(pool.connect_lazy_with(db.options("operator"))).build().await;
    let error = admin.unwrap().jobs(&Selector::all()).await.unwrap_err();
    assert!(error.to_string().contains(message), "{error}");
}

async fn behind_proxy(db: &PostgresDb, timeout: Duration) -> (Proxy, Admin<Postgres>) {
    db.fence().await;
    witness::real_time(db, timeout).await;
    let (proxy, options) = Proxy::before(db, "operator").await;
    let builder = Admin::builder(PoolOptions::new().connect_lazy_with(options));
    (proxy, builder.response_timeout(timeout).build().await.unwrap())
}

/// Other queries are sent again after five seconds of silence.
async fn a_slow_report_is_sent_once(db: PostgresDb) {
    let (proxy, admin) = behind_proxy(&db, Duration::from_secs(6)).await;
    let mut locker = db.session("locker").await;
    locker.ok("BEGIN; LOCK TABLE fenced_job_done").await;
    proxy.record();
    let error = admin.jobs(&Selector::all()).await.unwrap_err();
    assert_eq!(proxy.recorded().concat().matches("GROUP BY s.job").count(), 1);
    assert!(error.to_string().contains("timed out: "), "{error}");
}

async fn a_connection_that_died_before_a_report_is_replaced(db: PostgresDb) {
    let (proxy, admin) = behind_proxy(&db, TIMEOUT).await;
    admin.jobs(&Selector::all()).await.unwrap();
    let connections = proxy.connections();
    // This matches the next message, whether it is a ping or a query.
    proxy.mute_at([0]);
    admin.jobs(&Selector::all()).await.unwrap();
    assert!(!proxy.is_armed() && proxy.connections() > connections);
}

/// An open page and a scrape take both permits for reports, after the retry's first batch.
async fn slow_reports_do_not_stop_a_retry(db: PostgresDb) {
    db.fence().await;
    db.sql(schedule("a", now())).await;
    let unit = |n| rows::work("a", &format!("work_key='{n}', {}", rows::UNFINISHED));
    db.sql(Vec::from_iter((0..201).map(unit)).join(";")).await;
    witness::real_time(&db, TIMEOUT).await;
    let (proxy, options) = Proxy::before(&db, "operator").await;
    let pool = PoolOptions::<Postgres>::new().acquire_timeout(TIMEOUT).connect_lazy_with(options);
    let admin = Admin::builder(pool).build().await.unwrap();
    let all = Selector::all();

    let has_begun = tokio::sync::Notify::new();
    let mut retry = Box::pin(admin.retry(&all, "a test", |_| has_begun.notify_one()));
    tokio::select! {
        biased;
        () = has_begun.notified() => {}
        _ = &mut retry => panic!("the retry has only one batch"),
    }
    for _ in 0..2 {
        proxy.mute_at("GROUP BY s.job");
        tokio::select! {
            _ = admin.jobs(&all) => panic!("the report has ended"),
            () = eventually("the report is sent", async || !proxy.is_armed()) => {}
        }
    }
    assert_eq!(within("the retry ends", retry).await.unwrap().requested, 201);

    // A further report waits for those two, and does not fail after the pool's timeout.
    let third = tokio::time::timeout(TIMEOUT * 3 / 2, admin.jobs(&all)).await;
    assert!(third.is_err(), "{third:?}");
}
