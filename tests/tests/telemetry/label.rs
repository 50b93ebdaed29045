//! A label tells the fences of one process apart.

use std::future::pending;

use axum::{
    Router,
    body::{Body, to_bytes},
    http::Request,
};
use fence_runtime::{Error, ErrorKind, Fence, Work, dashboard::Dashboard};
use fence_tests::{
    app::eventually,
    jobs::{Job, job, token_of},
    parked::{HOUR, OFTEN},
    rows,
    servers::{SqliteDb, TestDb, sqlite},
};
use sqlx::Sqlite;
use tower::ServiceExt;

use crate::{scrape, warnings};

async fn labelled(label: &str) -> (SqliteDb, Fence<Sqlite>) {
    scrape();
    warnings();
    let db = sqlite().await;
    let fence = db.builder(db.pool().clone()).label(label).build().await.unwrap();
    (db, fence)
}

#[tokio::test]
async fn every_metric_and_warning_names_its_fence() {
    let (db, eu) = labelled("eu").await;
    let (_other_db, us) = labelled("us").await;
    let work = || Work::unnamed().name("sharded");
    us.run(token_of("a").work(work())).await.unwrap();

    // The renewal thread finds this loss.
    let endless: Job<Sqlite, (), Error> = job("a", |_| Box::pin(pending()));
    let run = eu.start(endless.ttl(HOUR).renew(OFTEN).work(work())).await.unwrap();
    db.expire("a").await;
    assert!(run.await.unwrap_err().is_lost());
    eu.start(token_of("").work(work())).await.unwrap_err();

    let failing = || -> Job<Sqlite, (), &str> {
        let work = Work::once("x").name("sharded").max_attempts(1);
        job("b", |_| Box::pin(async { Err("closed") })).work(work)
    };
    let invalid = || token_of("c").work(Work::cron("nonsense", "UTC").name("sharded"));
    eu.scheduler().job(failing).job(invalid).run_due().await.unwrap();
    let list = async || Err::<Vec<i64>, _>("sharded list");
    eu.scheduler().each(list, |_| token_of("d")).spawn();
    for message in ["lease lost", "work given up", "could not be loaded"] {
        let is_it = |line: &str| line.contains("sharded") && line.contains(message);
        eventually(message, async || warnings().lines().any(is_it)).await;
    }

    for line in warnings().lines().filter(|line| line.contains("sharded")) {
        assert!(line.contains(r#"{fence="eu""#), "{line}");
    }
    let page = scrape();
    assert!(!page.contains(r#"{job_name="sharded""#), "{page}");
    for sample in [
        r#"fence_runs_total{fence="us",job_name="sharded",outcome="succeeded"} 1"#,
        r#"fence_runs_total{fence="eu",job_name="sharded",outcome="succeeded"} 0"#,
        r#"fence_leases_lost_total{fence="eu",job_name="sharded"} 1"#,
        r#"fence_given_up_total{fence="eu",job_name="sharded"} 1"#,
        r#"fence_start_failures_total{fence="eu",job_name="(scheduler)"}"#,
    ] {
        assert!(page.contains(sample), "no {sample} in {page}");
    }
}

async fn get(router: Router, path: &str) -> String {
    let response = router.oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
    String::from_utf8(to_bytes(response.into_body(), 1 << 20).await.unwrap().into()).unwrap()
}

#[tokio::test]
async fn the_dashboard_shows_the_label_as_text() {
    let (db, fence) = labelled(r#"<i>"eu""#).await;
    db.sql(rows::schedule("a", "schedule='30 2 * * * UTC'")).await;
    let dashboard = Dashboard::new(fence.admin());

    let gauges = get(dashboard.metrics_router(), "/metrics").await;
    assert!(gauges.contains(r#",job_name="bill"}"#), "{gauges}");
    for sample in gauges.lines().filter(|line| !line.starts_with('#')) {
        assert!(sample.contains(r#"{fence="<i>\"eu\"""#), "{sample}");
    }
    let html = get(dashboard.router(), "/").await;
    assert!(html.contains("&lt;i&gt;&quot;eu&quot; · fence</title>"), "{html}");
    assert!(html.contains("&lt;i&gt;&quot;eu&quot;</b>"), "{html}");
}

#[tokio::test]
async fn an_invalid_label_is_rejected() {
    let db = sqlite().await;
    for label in ["", "a\nb", &"x".repeat(256)] {
        let error = db.builder(db.pool().clone()).label(label).build().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    }
}
