//! What the pages report about jobs that fail or wait.

use std::time::{Duration, SystemTime};

use fence_runtime::{Work, dashboard::Dashboard};
use fence_tests::{
    conformance,
    jobs::job,
    parked::HOUR,
    rows,
    servers::{TestDb, sqlite},
};

use super::client::{add_overdue_job, add_unfinished, get, post, with_leases};

conformance! { on postgres, sqlite, mysql, mariadb:
    the_history_fills_in_periods_without_a_row,
    a_delayed_job_shows_its_delay_and_can_run_now,
}

async fn the_history_fills_in_periods_without_a_row<D: TestDb>(db: D) {
    const YEAR: Duration = Duration::from_hours(365 * 24);
    let fence = db.builder(db.pool().clone()).history(HOUR).build().await.unwrap();
    let work = Work::every(YEAR, Duration::ZERO).name("bill").max_attempts(1);
    let work = work.starts(SystemTime::now() - YEAR * 5).catch_up(4);
    let failing = || job("a", |_| Box::pin(async { Err::<(), _>("no rates") })).work(work.clone());
    fence.scheduler().job(failing).run_due().await.unwrap();
    fence.released().await;
    let periods = fence.admin().recent_periods("bill").await.unwrap().periods;
    assert_eq!(periods.len(), 5);

    // Only the last period keeps its row. The second has no entries, and the third has succeeded.
    let key = |at: usize| format!("work_key='{}'", periods[at].work_key);
    db.sql(format!("DELETE FROM fenced_job_work WHERE NOT ({})", key(4))).await;
    db.sql(format!("UPDATE fenced_job_history SET job = 'other' WHERE {}", key(1))).await;
    let success = "fence_token=99, id='x', job='bill', holder='h', started_at=4e15, \
                   kept_until=4e15, outcome='succeeded'";
    db.sql(rows::insert("history", "a", &format!("{success}, {}", key(2)))).await;
    let app = Dashboard::new(fence.admin()).router();
    let bars = [": 1 failed\"", ": not done\"", ": 1 done\"", ": 1 failed\"", ": 1 unfinished\""];
    get(&app, "/?job=bill").await.shows(200, &bars).lacks("no record");

    // A job with many leases uses the other index.
    let tenants = (0..25).map(|it| rows::schedule(&format!("t{it}"), "schedule='every 365d'"));
    db.sql(Vec::from_iter(tenants).join(";")).await;
    get(&app, "/?job=bill").await.shows(200, &bars);
}

async fn a_delayed_job_shows_its_delay_and_can_run_now<D: TestDb>(db: D) {
    let (_, app) = with_leases(&db, &["a"]).await;
    let times = "assigned_until=4e15, due_after=4e15, next_due_at=4e15";
    db.sql(rows::schedule("a", times)).await;
    db.sql(rows::insert("delays", "a", "schedule_id=1, start_delay=20000000")).await;
    let page = get(&app, "/?job=bill").await;
    page.shows(200, &["Run now", "every 1d delay 20s<"]);
    post(&app, &page.links("Run now")[0], "").await.shows(200, &["was requested"]);

    db.sql(rows::schedule("b", times)).await;
    get(&app, "/?job=bill").await.shows(200, &["every 1d delay up to 20s"]).lacks("Run now");
}

#[tokio::test]
async fn unfinished_and_given_up_leases_are_counted_apart() {
    let db = sqlite().await;
    let (_, app) = with_leases(&db, &["a", "b"]).await;
    add_overdue_job(&db, "a").await;
    add_overdue_job(&db, "b").await;
    add_unfinished(&db, "a", 1, "failed").await;
    add_unfinished(&db, "a", 2, "failed").await;
    db.sql(rows::work("b", rows::DROPPED)).await;
    for url in ["/", "/?search=bill", "/?job=bill"] {
        get(&app, url).await.shows(200, &["1 unfinished, 1 given up"]);
    }
    let tiles = ["Unfinished<b class=\"bad\">1<", "Given up<b class=\"bad\">1<"];
    for url in ["/?search=", "/?health=ok"] {
        get(&app, url).await.shows(200, &tiles);
    }
}

#[tokio::test]
async fn the_limit_of_attempts_includes_those_before_a_retry() {
    let db = sqlite().await;
    let (_, app) = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    add_unfinished(&db, "a", 1, "failed").await;
    db.sql("UPDATE fenced_job_work SET attempts = 3, max_attempts = 3").await;
    get(&app, "/?job=bill").await.shows(200, &["ttempt 3 of 3 failed"]);
    post(&app, "/?job=bill&action=retry", "").await.shows(200, &["ttempt 3 of 6 failed"]);
}

/// After a long incident, each ranking of the work takes seconds.
#[cfg(feature = "servers")]
#[tokio::test(flavor = "multi_thread")]
async fn the_page_of_a_job_that_is_late_everywhere_ranks_its_work_once() {
    let db = fence_tests::servers::postgres().await;
    let _service = with_leases(&db, &["a"]).await;
    add_overdue_job(&db, "a").await;
    add_unfinished(&db, "a", 1, "failed").await;
    db.sql("UPDATE fenced_job_schedules SET last_key = (SELECT work_key FROM fenced_job_work)")
        .await;
    let (proxy, builder) = fence_tests::proxy::Proxy::before_pool(&db, 1).await;
    let app = Dashboard::new(builder.build().await.unwrap().admin()).actions(true).router();
    proxy.record();
    get(&app, "/?job=bill").await.shows(200, &["action=retry"]);
    assert_eq!(proxy.recorded().concat().matches("GROUP BY w.lease_name").count(), 1);
}
