//! Scheduled jobs: run directly, by `run_due`, and by a scheduler that polls.

use std::{
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{Error, RunError, Work};
use fence_tests::{jobs::job, parked::HOUR};

use super::{AnyJob, End, Stage, Tapped, lease};

const BACKOFF: Duration = Duration::from_mins(5);

pub async fn play<D: Tapped>(stage: &Stage<D>) {
    direct(stage).await;
    run_due(stage).await;
    one_job(stage).await;
    batches(stage).await;
    once_items(stage).await;
}

fn hourly(name: &str) -> Work {
    Work::every(HOUR, Duration::ZERO).name(name).backoff(BACKOFF, BACKOFF)
}

async fn direct<D: Tapped>(stage: &Stage<D>) {
    let fence = stage.start(stage.builder()).await;
    let run = |end: End| fence.run(end.job::<D>("report").work(hourly("report")));
    run(End::Completes).await.unwrap();
    stage.record_run("run: the first period", &fence).await;
    assert!(matches!(run(End::Completes).await, Err(RunError::Done(_))));
    stage.record_run("run: the period is done", &fence).await;
    stage.advance(HOUR).await;
    run(End::Fails).await.unwrap_err();
    stage.record_run("run: the next period fails", &fence).await;
    stage.advance(2 * BACKOFF).await;
    run(End::Returns).await.unwrap();
    stage.record_run("run: the retry returns", &fence).await;
}

async fn run_due<D: Tapped>(stage: &Stage<D>) {
    let starts = stage.time() - HOUR;
    let closing = || {
        let work = Work::cron("0 * * * *", "Europe/Berlin").name("closing").catch_up(2);
        End::Completes.job::<D>("closing").work(work.starts(starts))
    };
    for (step, succeeded) in [("run_due: a new job", 1), ("run_due: nothing is due", 0)] {
        // As in a process that a platform's cron starts. Pruning would else pick a random run.
        let fence = stage.start(stage.builder()).await;
        assert_eq!(fence.scheduler().job(closing).run_due().await.unwrap().succeeded, succeeded);
        stage.record_run(step, &fence).await;
    }
}

async fn one_job<D: Tapped>(stage: &Stage<D>) {
    let fence = stage.start(stage.builder().history(24 * HOUR)).await;
    let admin = fence.admin().with_actor("operator");
    let end = Mutex::new(End::Completes);
    let work = Mutex::new(hourly("invoice").catch_up(2));
    let invoice = || end.lock().unwrap().job::<D>("invoice").work(work.lock().unwrap().clone());
    let mut scheduler = fence.scheduler().concurrency(1).job(invoice).stepped();
    let mut poll = async |step, delay, ending| {
        *end.lock().unwrap() = ending;
        stage.advance(delay).await;
        stage.skip();
        scheduler.step().await;
        stage.record_run(step, &fence).await;
    };
    poll("poll: a new job", Duration::ZERO, End::Completes).await;
    poll("poll: nothing is due", Duration::from_secs(1), End::Completes).await;
    poll("poll: the next period", HOUR, End::Completes).await;
    poll("poll: a period that returns", HOUR, End::Returns).await;
    poll("poll: a period that fails", HOUR, End::Fails).await;
    poll("poll: its retry", 2 * BACKOFF, End::Completes).await;
    poll("poll: catch-up after five periods", 5 * HOUR, End::Completes).await;
    poll("poll: a period that is given up", HOUR, End::GivesUp).await;
    admin.trigger(&lease("invoice"), None, "a test").await.unwrap();
    poll("poll: a trigger", Duration::from_secs(1), End::Completes).await;
    admin.pause_job("invoice", "a test").await.unwrap();
    poll("poll: a paused job", HOUR, End::Completes).await;
    admin.resume_job("invoice", "a test").await.unwrap();
    poll("poll: a resumed job", Duration::from_secs(1), End::Completes).await;

    for (step, edited) in [
        ("poll: an edited schedule", Work::cron("15 * * * *", "UTC").name("invoice")),
        ("poll: a renamed job", hourly("bill").renamed_from("invoice")),
        ("poll: a delay", hourly("bill").delay(Duration::from_mins(1))),
        ("poll: an invalid schedule", Work::cron("never", "UTC").name("bill")),
    ] {
        *work.lock().unwrap() = edited;
        stage.advance(HOUR).await;
        fence.scheduler().concurrency(1).job(invoice).stepped().step().await;
        stage.record_run(step, &fence).await;
    }
}

async fn batches<D: Tapped>(stage: &Stage<D>) {
    let fence = stage.start(stage.builder()).await;
    let tenants = Arc::new(Mutex::new(vec![1, 2, 3]));
    let listed = tenants.clone();
    let list = move || ready(Ok::<_, Error>(listed.lock().unwrap().clone()));
    // The runs of a batch start together, and would send their statements in any order.
    let turn = Arc::new(tokio::sync::Mutex::new(()));
    let billing = move |tenant: u32| {
        let turn = turn.clone();
        let billing: AnyJob<D> = job(format!("billing:{tenant}"), move |ctx| {
            Box::pin(async move {
                let _turn = turn.lock().await;
                End::Completes.reach::<D>(ctx).await
            })
        });
        billing.work(hourly("billing"))
    };
    // A scheduler draws the order of its jobs from the generator of this thread.
    fastrand::seed(1);
    let mut scheduler = fence.scheduler().concurrency(8).each(list, billing).stepped();
    scheduler.step().await;
    stage.record_run("batch: three new tenants", &fence).await;
    stage.advance(HOUR).await;
    scheduler.step().await;
    stage.record_run("batch: their next period", &fence).await;
    tenants.lock().unwrap().pop();
    stage.advance(Duration::from_secs(1)).await;
    scheduler.step().await;
    stage.record_run("batch: a tenant has left the list", &fence).await;
}

async fn once_items<D: Tapped>(stage: &Stage<D>) {
    let fence = stage.start(stage.builder()).await;
    let list = || ready(Ok::<_, Error>(["a"]));
    let mail = |key| End::Completes.job::<D>("mail").work(Work::once(key).name("mail"));
    let mut scheduler = fence.scheduler().concurrency(1).each(list, mail).stepped();
    scheduler.step().await;
    stage.record_run("list: a `once` item", &fence).await;
    stage.advance(Duration::from_secs(10)).await;
    scheduler.step().await;
    stage.record_run("list: the item is finished", &fence).await;
    stage.advance(Duration::from_secs(10)).await;
    scheduler.step().await;
    stage.record_run("list: a later reload", &fence).await;
}
