//! The log and the errors say each thing once, and truly.

use std::time::Duration;

use fence_runtime::{
    Work,
    admin::{HistoryOutcome, HistoryQuery, Selector},
    testing,
};
use fence_tests::{conformance, jobs::job, log, parked::HOUR};
use tokio::sync::oneshot;
use tracing::Level;

use crate::{
    clock::Settable,
    service::{DAY, LEASE, Service, daily},
};

conformance! { on sqlite:
    a_successful_run_logs_one_line,
    a_failing_optional_job_logs_one_error_until_its_next_success,
    a_run_that_a_shutdown_drops_was_interrupted,
    a_period_that_has_run_is_not_reported_as_missed,
    not_due_advises_only_what_helps,
    a_cancelled_run_has_not_failed,
    an_injected_crash_gives_no_advice,
}

fn logged(lease: &str, levels: &[Level]) -> Vec<String> {
    let lines = log::about(lease).into_iter().filter(|it| !it.reports_blocking());
    lines.filter(|it| levels.contains(&it.level)).map(|it| it.message).collect()
}

/// A new process does all that is due a day later.
async fn next_day<D: Settable>(service: &mut Service<D>, lease: &str, work: &Work) {
    service.wait(DAY).await;
    service.restart().await;
    service.scheduler().job(|| service.job(lease, work.clone())).run_due().await.unwrap();
    service.fence.released().await;
}

async fn a_successful_run_logs_one_line<D: Settable>(db: D) {
    log::capture();
    let (mut service, lease) = (Service::new(db).await, log::lease("quiet"));
    next_day(&mut service, &lease, &Work::every(DAY, Duration::ZERO).required(false)).await;
    assert_eq!(logged(&lease, &[Level::INFO, Level::WARN]), ["the job has succeeded"]);
}

async fn a_failing_optional_job_logs_one_error_until_its_next_success<D: Settable>(db: D) {
    log::capture();
    let mut service = Service::new(db).await;
    let every = || Work::every(DAY, Duration::ZERO).backoff(DAY * 2, DAY * 2);
    for (work, expected) in [
        (every().required(false), [1, 2]),
        (every().required(false).max_attempts(1), [1, 2]),
        (every().required(true).max_attempts(1), [4, 8]),
    ] {
        let lease = log::lease("provider");
        next_day(&mut service, &lease, &work).await;
        for errors in expected {
            service.fail(Some("503"));
            for _ in 0..4 {
                next_day(&mut service, &lease, &work).await;
            }
            service.fail(None);
            next_day(&mut service, &lease, &work).await;
            assert_eq!(logged(&lease, &[Level::ERROR]).len(), errors, "{work:?}");
        }
    }
}

async fn a_run_that_a_shutdown_drops_was_interrupted<D: Settable>(db: D) {
    log::capture();
    let (service, lease) = (Service::new(db).await, log::lease("slow"));
    let (started, has_started) = oneshot::channel();
    let endless = job(lease.clone(), |_| {
        Box::pin(async {
            started.send(()).unwrap();
            std::future::pending::<anyhow::Result<()>>().await
        })
    });
    let run = service.fence.start(endless).await.unwrap();
    has_started.await.unwrap();
    _ = service.fence.shutdown(Duration::ZERO).await;
    run.await.unwrap_err();
    let lines = logged(&lease, &[Level::INFO, Level::WARN, Level::ERROR]);
    assert!(
        matches!(&lines[..], [line] if line.starts_with("the job was interrupted")),
        "{lines:?}"
    );
}

async fn a_period_that_has_run_is_not_reported_as_missed<D: Settable>(db: D) {
    log::capture();
    let (service, lease) = (Service::new(db).await, log::lease("interrupted"));
    let work = Work::every(DAY, Duration::ZERO).required(true).name("bill");
    let endless = job(lease.clone(), |_| Box::pin(std::future::pending::<anyhow::Result<()>>()));
    service.scheduler().job(|| service.job(&lease, work.clone())).run_due().await.unwrap();
    service.wait(DAY).await;
    let run = service.fence.start(endless.work(work.clone())).await.unwrap();
    _ = service.fence.shutdown(Duration::ZERO).await;
    run.await.unwrap_err();
    service.wait(DAY * 2).await;
    let fence = service.db.builder(service.pool.clone()).history(DAY).build().await.unwrap();
    fence.scheduler().job(|| service.job(&lease, work.clone())).run_due().await.unwrap();

    let listed = service.fence.admin().unfinished(&Default::default()).await.unwrap().work;
    assert_eq!(Vec::from_iter(listed.iter().map(|it| it.cause.as_str())), ["given_up", "missed"]);
    let lines = logged(&lease, &[Level::WARN]);
    assert_eq!(lines.iter().filter(|line| line.contains("skipped")).count(), 1, "{lines:?}");
    let errors = logged(&lease, &[Level::ERROR]);
    assert_eq!(errors, ["work given up: it had not succeeded when a later one was due"]);
    let query = HistoryQuery::new().outcomes(&[HistoryOutcome::GivenUp]);
    assert_eq!(service.admin.history(&query).await.unwrap().entries.len(), 1);
}

async fn not_due_advises_only_what_helps<D: Settable>(db: D) {
    let service = Service::new(db).await;
    let refusal = async |lease: &str, work: &Work| {
        service.fence.run(service.job(lease, work.clone())).await.unwrap_err().to_string()
    };
    let optional = daily().name("bill").required(false);
    let direct = refusal(LEASE, &optional).await;
    assert!(
        direct.contains("2027-03-20T02:00:00Z") && direct.contains("`testing::occurrence`"),
        "{direct}"
    );
    assert!(!direct.contains("`fence "), "{direct}");

    for (lease, work, is_accepted) in [("a", optional, true), ("b", daily().required(true), false)]
    {
        service.scheduler().job(|| service.job(lease, work.clone())).stepped().step().await;
        let error = refusal(lease, &work).await;
        assert_eq!(error.contains("`fence trigger"), is_accepted, "{error}");
        let triggered = service.admin.trigger(&lease.parse().unwrap(), None, "why").await;
        assert_eq!(triggered.is_ok(), is_accepted);
    }

    let payout = Work::once("payout:1").max_attempts(3);
    let postpones = job("c", |ctx| Box::pin(async { Err::<(), _>(ctx.postpone(HOUR)) }));
    service.fence.run(postpones.work(payout.clone())).await.unwrap_err();
    let error = refusal("c", &payout).await;
    assert!(error.contains("postponed. To start it, use `fence retry c --key payout:1"), "{error}");
    let unit = Selector::all().lease(&"c".parse().unwrap()).key("payout:1");
    service.admin.retry(&unit, "why", |_| ()).await.unwrap();
    service.fence.run(service.job("c", payout)).await.unwrap();
}

async fn a_cancelled_run_has_not_failed<D: Settable>(db: D) {
    log::capture();
    let (service, lease) = (Service::new(db).await, log::lease("cancelled"));
    let (cancelled, is_cancelled) = oneshot::channel();
    let payout = job(lease.clone(), |ctx| {
        Box::pin(async {
            is_cancelled.await?;
            ctx.complete(async |_| anyhow::Ok(())).await
        })
    });
    let run = service.fence.start(payout.work(Work::once("k").max_attempts(3))).await.unwrap();
    let unit = Selector::all().lease(&lease.parse().unwrap());
    service.admin.cancel(&unit, HOUR, "wrong account").await.unwrap();
    _ = cancelled.send(());
    run.await.unwrap_err();
    let lines = logged(&lease, &[Level::WARN, Level::ERROR]);
    assert_eq!(lines, ["lease lost", "the job has ended without its lease"]);
}

async fn an_injected_crash_gives_no_advice<D: Settable>(db: D) {
    log::capture();
    let (fence, lease) = (db.fence().await, log::lease("explored"));
    let commits =
        || job(lease.clone(), |ctx| Box::pin(async { ctx.begin().await?.commit().await }));
    testing::explore(&fence, async || Ok(()), commits, async || Ok(())).await.unwrap();
    let lines = logged(&lease, &[Level::WARN]);
    assert!(lines.iter().any(|line| line == "lease lost"), "{lines:?}");
    assert!(!lines.iter().any(|line| line.contains("Fence::start")), "{lines:?}");
}
