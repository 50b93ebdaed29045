//! The spans of spawned runs, and what a fence leaves running.

use std::{
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use fence_runtime::{Error, Work};
use fence_tests::{
    app::eventually,
    jobs::token_of,
    parked::HOUR,
    servers::{TestDb, sqlite},
};
use tracing::{Instrument, Subscriber, info_span, span};
use tracing_subscriber::{Layer, layer::Context, prelude::*, registry::LookupSpan};

/// What happens to the spans `run` and `request`.
#[derive(Clone, Default)]
struct Spans(Arc<Mutex<Vec<String>>>);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Spans {
    fn on_new_span(&self, _: &span::Attributes<'_>, id: &span::Id, context: Context<'_, S>) {
        let span = context.span(id).unwrap();
        if span.name() == "run" {
            let parent = span.parent().map_or("nothing", |it| it.name());
            self.0.lock().unwrap().push(format!("run in {parent}"));
        }
    }

    fn on_follows_from(&self, _: &span::Id, _: &span::Id, _: Context<'_, S>) {
        self.0.lock().unwrap().push("follows".into());
    }

    fn on_close(&self, id: span::Id, context: Context<'_, S>) {
        if context.span(&id).unwrap().name() == "request" {
            self.0.lock().unwrap().push("request closed".into());
        }
    }
}

#[tokio::test]
async fn a_spawned_run_has_a_root_span_and_lets_its_callers_close() {
    let (db, spans) = (sqlite().await, Spans::default());
    let fence = db.fence().await;
    let _default =
        tracing::subscriber::set_default(tracing_subscriber::registry().with(spans.clone()));
    let take = || std::mem::take(&mut *spans.0.lock().unwrap());

    fence.run(token_of("a")).instrument(info_span!("request")).await.unwrap();
    assert_eq!(take()[0], "run in request");

    let run = fence.start(token_of("b")).instrument(info_span!("request")).await;
    run.unwrap().await.unwrap();
    let mut seen = take();
    seen.sort();
    assert_eq!(seen, ["follows", "request closed", "run in nothing"]);

    let scheduler = fence.scheduler().job(|| token_of("c").work(Work::once("key")));
    info_span!("request").in_scope(|| drop(scheduler.spawn()));
    eventually("it runs", async || spans.0.lock().unwrap().len() == 3).await;
    assert_eq!(take(), ["request closed", "run in nothing", "follows"]);
    fence.shutdown(HOUR).await;
}

/// It runs in a process of its own, because it counts threads where the system lists them.
#[tokio::test]
async fn a_shutdown_leaves_no_task_and_no_thread() {
    const NAME: &str = "lifetime::a_shutdown_leaves_no_task_and_no_thread";
    if std::env::var_os("FENCE_TEST_ALONE").is_none() {
        let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
        let output = alone.args([NAME, "--exact"]).env("FENCE_TEST_ALONE", "1").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        return assert!(text.contains("1 passed"), "{text}");
    }
    let threads = || {
        let all = cfg!(target_os = "linux").then(|| std::fs::read_dir("/proc/self/task"))?;
        let all = all.unwrap().flatten();
        let names = all.filter_map(|it| std::fs::read_to_string(it.path().join("comm")).ok());
        Some(names.filter(|name| name.starts_with("fence-")).count())
    };
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let db = sqlite().await;
    let pool = db.pool().clone();
    eventually("the pool rests", async || pool.num_idle() == pool.size() as usize).await;
    let before = tasks();

    let fence = db.builder(pool).build().await.unwrap();
    let job = |id: u8| token_of(id.to_string()).work(Work::every(HOUR, Duration::ZERO));
    let scheduler = fence.scheduler().each(|| ready(Ok::<_, Error>(0..3)), job);
    assert!(scheduler.run_due().await.unwrap().succeeded >= 3);
    assert!(threads() != Some(0) && tasks() > before);
    fence.shutdown(HOUR).await;
    // The fence is still alive, and so would be a thread or a task that waits for it.
    eventually("nothing is left", async || threads().unwrap_or(0) == 0 && tasks() <= before).await;
    drop(fence);
}
