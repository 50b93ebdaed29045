//! The field `otel.status_code`, from which OpenTelemetry takes the status of a run's span.

use std::{collections::BTreeMap, fmt, future::pending, sync::Mutex, time::Duration};

use fence_runtime::Work;
use fence_tests::{
    app::eventually,
    jobs::{Job, job, token_of},
    parked::{HOUR, OFTEN},
    servers::{TestDb, sqlite},
    stepper::Gate,
};
use sqlx::Sqlite;
use tracing::{Subscriber, field::Field, span};
use tracing_subscriber::{Layer, layer::Context, registry::LookupSpan};

use crate::warnings;

/// The status of each closed span `run`, by its lease.
static CLOSED: Mutex<BTreeMap<String, Option<String>>> = Mutex::new(BTreeMap::new());

pub(crate) struct Statuses;

#[derive(Default)]
struct Fields(BTreeMap<&'static str, String>);

impl tracing::field::Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Statuses {
    fn on_new_span(&self, values: &span::Attributes<'_>, id: &span::Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        values.record(&mut fields);
        context.span(id).unwrap().extensions_mut().insert(fields);
    }

    fn on_record(&self, id: &span::Id, values: &span::Record<'_>, context: Context<'_, S>) {
        values.record(context.span(id).unwrap().extensions_mut().get_mut::<Fields>().unwrap());
    }

    fn on_close(&self, id: span::Id, context: Context<'_, S>) {
        let Fields(mut fields) = context.span(&id).unwrap().extensions_mut().remove().unwrap();
        if let Some(lease) = fields.remove("lease") {
            CLOSED.lock().unwrap().insert(lease, fields.remove("otel.status_code"));
        }
    }
}

type TestJob = Job<'static, Sqlite, (), anyhow::Error>;

async fn status_of(lease: &str) -> Option<String> {
    eventually("the span closes", async || CLOSED.lock().unwrap().contains_key(lease)).await;
    CLOSED.lock().unwrap()[lease].clone()
}

fn fails(lease: &str) -> TestJob {
    job(lease, |_| Box::pin(async { anyhow::bail!("refused") }))
}

fn stops(lease: &str) -> TestJob {
    let stops: TestJob = job(lease, |ctx| {
        Box::pin(async move {
            ctx.stopping().await;
            anyhow::bail!("stopped")
        })
    });
    stops.ttl(HOUR).renew(OFTEN)
}

#[tokio::test]
async fn each_failed_run_has_the_status_of_an_error() {
    warnings();
    let db = sqlite().await;
    let fence = db.fence().await;
    let panics: TestJob = job("span:panics", |_| panic!("on purpose"));
    let hangs: TestJob = job("span:hangs", |_| Box::pin(pending()));
    let last_attempt = fails("span:given up").work(Work::once("key").max_attempts(1));
    for failing in [fails("span:fails"), panics, hangs.max_runtime(OFTEN), last_attempt] {
        let run = tokio::spawn(fence.run(failing)).await;
        assert!(!matches!(run, Ok(Ok(()))));
    }
    fence.start(fails("span:started")).await.unwrap().await.unwrap_err();
    for lease in ["fails", "panics", "hangs", "given up", "started"] {
        assert_eq!(status_of(&format!("span:{lease}")).await.as_deref(), Some("error"), "{lease}");
    }

    let log = warnings();
    let mut lines = log.lines().filter(|line| line.contains("span:"));
    assert!(lines.clone().any(|line| line.contains("work given up")), "{log}");
    assert_eq!(lines.find(|line| line.contains("otel")), None);
}

#[tokio::test]
async fn a_success_postponement_pause_or_shutdown_is_no_error() {
    warnings();
    let db = sqlite().await;
    let fence = db.fence().await;
    let succeeds: TestJob = job("span:succeeds", |_| Box::pin(async { Ok(()) }));
    fence.run(succeeds).await.unwrap();
    let postpones: TestJob =
        job("span:postpones", |ctx| Box::pin(async { Err(ctx.postpone(HOUR).into()) }));
    fence.run(postpones.work(Work::once("key"))).await.unwrap_err();
    let paused = fence.start(stops("span:paused")).await.unwrap();
    fence.admin().pause_unknown_lease(&"span:paused".parse().unwrap(), "audit").await.unwrap();
    paused.await.unwrap_err();
    let _stopped = fence.start(stops("span:stopped")).await.unwrap();
    fence.shutdown(Duration::from_secs(60)).await;
    for lease in ["succeeds", "postpones", "paused", "stopped"] {
        assert_eq!(status_of(&format!("span:{lease}")).await, None, "{lease}");
    }
}

/// Another replica's old run finds only that the lease has a new owner.
#[tokio::test]
async fn a_newer_generation_is_no_error() {
    warnings();
    let db = sqlite().await;
    let fence = db.fence().await;
    for (lease, replica) in [("span:same", fence.clone()), ("span:other", db.fence_as("b").await)] {
        let (gate, newer_gate) = (Gate::new("older"), Gate::new("newer"));
        let [older, newer] = [gate.clone(), newer_gate.clone()].map(|gate| -> TestJob {
            job(lease, |ctx| {
                Box::pin(async move {
                    gate.stop().await;
                    Ok(ctx.check().await.map(drop)?)
                })
            })
        });
        let older = fence.start(older.ttl(HOUR).generation(1)).await.unwrap();
        let newer = replica.start(newer.ttl(HOUR).generation(2)).await.unwrap();
        gate.open();
        assert!(older.await.unwrap_err().is_lost());
        assert_eq!(status_of(lease).await, None, "{lease}");
        newer_gate.open();
        newer.await.unwrap();
    }
}

struct Lines(Mutex<Vec<String>>);

impl log::Log for Lines {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target().starts_with("fence_runtime")
    }

    fn log(&self, record: &log::Record<'_>) {
        self.0.lock().unwrap().push(record.args().to_string());
    }

    fn flush(&self) {}
}

/// It runs in a process of its own, because `tracing` writes to `log` only without a subscriber.
#[tokio::test]
async fn the_log_crate_gets_no_warning_for_a_span() {
    const NAME: &str = "span_status::the_log_crate_gets_no_warning_for_a_span";
    static LINES: Lines = Lines(Mutex::new(Vec::new()));
    if std::env::var_os("FENCE_TEST_ALONE").is_none() {
        let mut alone = std::process::Command::new(std::env::current_exe().unwrap());
        alone.args([NAME, "--exact"]).env("FENCE_TEST_ALONE", "1");
        let text = String::from_utf8(alone.output().unwrap().stdout).unwrap();
        return assert!(text.contains("1 passed"), "{text}");
    }
    log::set_logger(&LINES).unwrap();
    log::set_max_level(log::LevelFilter::Warn);
    let db = sqlite().await;
    let fence = db.builder(db.pool().clone()).label("main").build().await.unwrap();
    LINES.0.lock().unwrap().clear();
    fence.run(token_of("healthy").ttl(HOUR)).await.unwrap();
    assert_eq!(*LINES.0.lock().unwrap(), [""; 0]);

    fence.run(fails("logged")).await.unwrap_err();
    let lines = LINES.0.lock().unwrap();
    assert!(lines.iter().any(|line| line.contains("the job has failed")), "{lines:?}");
    assert!(!lines.iter().any(|line| line.contains("otel")), "{lines:?}");
}
