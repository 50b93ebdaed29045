//! Real runs produce the documented metrics and span. Each test has its own job name.

use std::{
    collections::BTreeSet,
    future::pending,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    time::{Duration, UNIX_EPOCH},
};

use fence_runtime::{Error, Fence, OnLost, Work};
use fence_tests::{
    app::eventually,
    jobs::{Job, job, token_of},
    parked::{HOUR, OFTEN},
    proxy::{Mode, Proxy},
    servers::{PostgresDb, SqliteDb, TestDb, postgres, sqlite},
};
use sqlx::Sqlite;
use tokio::sync::oneshot;

use crate::{MANUAL, RULES, scrape, warnings};

type TestJob = Job<'static, Sqlite, i64, Error>;

async fn setup() -> (SqliteDb, Fence<Sqlite>) {
    scrape();
    let db = sqlite().await;
    let fence = db.fence().await;
    (db, fence)
}

fn sample(series: &str) -> Option<f64> {
    scrape().lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
}

fn value(metric: &str, job: &str) -> Option<f64> {
    sample(&format!("fence_{metric}{{job_name={job:?}}}"))
}

fn runs(job: &str, outcome: &str) -> Option<f64> {
    sample(&format!("fence_runs_total{{job_name={job:?},outcome={outcome:?}}}"))
}

async fn rises(metric: &str, job: &str) {
    eventually(metric, async || value(metric, job) > Some(0.0)).await;
}

fn named(name: &str) -> Work {
    Work::unnamed().name(name)
}

fn failing(lease: &str) -> TestJob {
    job(lease, |_| Box::pin(async { Err(sqlx::Error::RowNotFound.into()) }))
}

fn endless(lease: &str) -> TestJob {
    job(lease, |_| Box::pin(pending())).ttl(HOUR)
}

#[tokio::test]
async fn runs_are_counted_by_job_and_outcome() {
    let (_db, fence) = setup().await;
    let bill = |job: TestJob| fence.run(job.work(named("bill")));
    let running = tokio::spawn(bill(endless("tenant:0").renew(OFTEN)));
    rises("renewal_duration_seconds_count", "bill").await;
    assert!(bill(token_of("tenant:0")).await.unwrap_err().is_contended());
    assert_eq!(runs("bill", "failed"), Some(0.0), "`increase` needs a sample before the failure");

    running.abort();
    running.await.unwrap_err();
    bill(failing("tenant:1")).await.unwrap_err();
    tokio::spawn(bill(job("tenant:2", |_| panic!("on purpose")))).await.unwrap_err();
    bill(token_of("")).await.unwrap_err();
    assert_eq!(value("last_success_timestamp_seconds", "bill"), None);
    let before = UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    bill(token_of("tenant:1")).await.unwrap();

    for outcome in ["dropped", "failed", "panicked", "succeeded"] {
        assert_eq!(runs("bill", outcome), Some(1.0), "{outcome}");
    }
    assert_eq!(value("run_duration_seconds_count", "bill"), Some(4.0));
    assert_eq!(value("start_failures_total", "bill"), Some(1.0));
    assert_eq!(value("takeovers_total", "bill"), Some(0.0));
    assert!(value("last_success_timestamp_seconds", "bill") >= Some(before));
    let left = sample(r#"fence_renewal_ttl_left_seconds{job_name="bill",quantile="1"}"#).unwrap();
    assert!((3000.0..3600.0).contains(&left), "{left}");

    let page = scrape();
    assert!(!page.contains("tenant:"), "{page}");
    let emitted = page.lines().filter_map(|line| line.strip_prefix("# HELP ")?.split(' ').next());
    let emitted = BTreeSet::from_iter(emitted);
    let listed = MANUAL.split("\n## ").find(|section| section.starts_with("Metrics")).unwrap();
    assert_eq!(emitted, replica_metrics(listed));
    assert!(replica_metrics(RULES).is_subset(&emitted));
}

/// The metrics that a text names, except the gauges from the database.
fn replica_metrics(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_lowercase() && c != '_');
    words.filter(|word| word.starts_with("fence_") && !word.starts_with("fence_job")).collect()
}

#[tokio::test]
async fn a_takeover_counts_the_loss_and_the_stale_write() {
    let (db, fence) = setup().await;
    // The stale write is a transaction, or the completion record.
    for (name, writes) in [("writer", true), ("finisher", false)] {
        let (resume, resumed) = oneshot::channel();
        let stale: TestJob = job(name, move |ctx| {
            Box::pin(async move {
                resumed.await.unwrap();
                if writes {
                    ctx.begin().await?.commit().await?;
                }
                Ok(0)
            })
        });
        let work = Work::once("key").name(name);
        let stale = stale.ttl(HOUR).on_lost(OnLost::Signal).work(work.clone());
        let stale = fence.start(stale).await.unwrap();
        db.sql("UPDATE fenced_job_leases SET leased_until = 1").await;
        fence.run(token_of(name).work(work)).await.unwrap();
        resume.send(()).unwrap();
        assert!(stale.await.unwrap_err().is_lost());
        for metric in ["takeovers_total", "leases_lost_total", "stale_writes_total"] {
            assert_eq!(value(metric, name), Some(1.0), "{metric} of {name}");
        }
        assert_eq!(runs(name, "lost"), Some(1.0));
    }
}

#[tokio::test]
async fn a_newer_generation_is_no_lost_lease() {
    let (_db, fence) = setup().await;
    let old = fence.start(endless("a").generation(1).work(named("plan"))).await.unwrap();
    fence.run(token_of("a").generation(2).work(named("plan"))).await.unwrap();
    old.await.unwrap_err();
    assert_eq!(runs("plan", "superseded"), Some(1.0));
    assert_eq!(value("leases_lost_total", "plan"), Some(0.0));
    assert_eq!(value("takeovers_total", "plan"), Some(0.0));
}

#[tokio::test]
async fn failed_renewals_are_counted() {
    let (db, fence) = setup().await;
    let _run = fence.start(endless("a").renew(OFTEN).work(named("renew"))).await.unwrap();
    db.sql("DROP TABLE fenced_job_leases").await;
    rises("renewal_failures_total", "renew").await;
}

#[cfg(feature = "servers")]
#[tokio::test]
async fn an_unknown_commit_is_counted() {
    scrape();
    let db = postgres().await;
    let (proxy, builder) = Proxy::before_pool(&db, 2).await;
    let fence = builder.build().await.unwrap();
    proxy.set_at(PostgresDb::COMMIT, Mode::SwallowAnswers);
    let commit = job("a", |ctx| Box::pin(async move { ctx.begin().await?.commit().await }));
    let run = fence.start(commit.ttl(HOUR).work(named("commit"))).await.unwrap();
    eventually("COMMIT is sent", async || !proxy.is_armed()).await;
    proxy.cut().await;
    assert!(run.await.unwrap_err().is_unknown());
    assert_eq!(value("unknown_commits_total", "commit"), Some(1.0));
    assert_eq!(runs("commit", "unknown"), Some(1.0));
}

#[tokio::test]
async fn the_scheduler_counts_skipped_and_given_up_occurrences() {
    let (db, fence) = setup().await;
    // The job last ran in 2020.
    fence.run(token_of("a")).await.unwrap();
    db.sql("INSERT INTO fenced_job_done VALUES ('a', '2020-01-01T00:00:00Z/P1D', 1, 0, NULL)")
        .await;
    let daily = Work::every(24 * HOUR, Duration::ZERO).name("daily").max_attempts(1);
    let scheduler = fence
        .scheduler()
        .job(|| failing("a").work(daily.clone()))
        .job(|| failing("b").work(Work::cron("0 0 29 2 *", "UTC").name("rare")))
        .job(|| failing("c").work(Work::cron("nonsense", "UTC").name("invalid")));
    tokio::select! {
        _ = scheduler.run() => panic!("the scheduler ended"),
        () = rises("given_up_total", "daily") => {}
    }
    assert_eq!(value("skipped_total", "daily"), Some(101.0));
    assert_eq!(runs("rare", "failed"), Some(0.0));
    assert!(value("start_failures_total", "invalid") > Some(0.0));
}

#[tokio::test]
async fn a_jobs_warnings_identify_its_run() {
    warnings();
    let (_db, fence) = setup().await;
    let work = Work::once("march").name("report").max_attempts(5);
    fence.run(failing("a:7").work(work.clone())).await.unwrap_err();
    let warns: TestJob = job("a:7", |_| {
        Box::pin(async {
            tokio::task::yield_now().await;
            tracing::warn!(target: "app", "no orders");
            Ok(0)
        })
    });
    fence.run(warns.work(work)).await.unwrap();
    let log = warnings();
    let line =
        r#"run{job="report" lease="a:7" token=2 work_key="march" attempt=2}: app: no orders"#;
    assert!(log.contains(line), "{log}");
}

#[tokio::test]
async fn a_token_that_went_back_is_counted() {
    let (db, fence) = setup().await;
    let run = || fence.run(token_of("a").work(named("restored")));
    for _ in 0..3 {
        run().await.unwrap();
    }
    assert_eq!(value("token_setbacks_total", "restored"), Some(0.0));
    db.sql("UPDATE fenced_job_leases SET fence_token = 1").await;
    run().await.unwrap_err();
    assert_eq!(value("token_setbacks_total", "restored"), Some(1.0));

    // A replica that has not seen the lost tokens uses one of them again.
    let _holder = db.fence().await.start(endless("a")).await.unwrap();
    assert!(run().await.unwrap_err().is_contended());
    assert_eq!(value("token_setbacks_total", "restored"), Some(2.0));
}

/// Other tests count under the name `(scheduler)` too, so this fence has a label.
#[tokio::test]
async fn a_list_that_loses_most_of_its_jobs_is_a_start_failure() {
    let (db, _) = setup().await;
    let fence = db.builder(db.pool().clone()).label("emptied").build().await.unwrap();
    let tenants = AtomicUsize::new(20);
    let list = || std::future::ready(Ok::<_, Error>(0..tenants.load(SeqCst)));
    let work = Work::cron("@yearly", "UTC").name("emptied");
    let job = |tenant| token_of(format!("tenant:{tenant}")).work(work.clone());
    let mut replica = fence.scheduler().reload_interval(Duration::ZERO).each(list, job).stepped();
    let failures = r#"fence_start_failures_total{fence="emptied",job_name="(scheduler)"}"#;
    for (listed, expected) in [(20, 0.0), (19, 0.0), (0, 1.0), (0, 1.0)] {
        tenants.store(listed, SeqCst);
        replica.step().await;
        assert_eq!(sample(failures).unwrap_or(0.0), expected, "with {listed} tenants");
    }
}
