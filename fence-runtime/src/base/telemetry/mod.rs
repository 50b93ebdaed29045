//! The spans of a fence, and the events that feed metrics. `job` is always the job's short name, so
//! the number of series does not grow with the number of leases.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tracing::{Level, Span, dispatcher, field::Empty, span, subscriber::NoSubscriber};

use self::{
    metric::{Counter, Gauge, Histogram, Series},
    reporting::Reporting,
};
use crate::base::model::lease::{FenceToken, LeaseName};

pub(crate) mod given_up;
mod metric;
pub(crate) mod reporting;

const RUN: &str = "fence_runtime::run";

const RUNS: Counter = Counter("fence_runs_total", "Runs that ended, by outcome.");
const START_FAILURES: Counter =
    Counter("fence_start_failures_total", "Errors that prevented a run from starting.");
const TAKEOVERS: Counter =
    Counter("fence_takeovers_total", "Leases taken over from a run that was lost.");
const SKIPPED: Counter = Counter("fence_skipped_total", "Occurrences that were skipped.");
const GIVEN_UP: Counter = Counter("fence_given_up_total", "Units of work that were given up.");
const RENEWAL_FAILURES: Counter =
    Counter("fence_renewal_failures_total", "Renewals that failed or timed out.");
const LEASES_LOST: Counter = Counter("fence_leases_lost_total", "Leases lost during a run.");
const STALE_WRITES: Counter =
    Counter("fence_stale_writes_total", "Writes rejected because the lease was lost.");
const UNKNOWN_COMMITS: Counter =
    Counter("fence_unknown_commits_total", "Commits whose outcome is unknown.");
const TOKEN_SETBACKS: Counter =
    Counter("fence_token_setbacks_total", "Acquires that found a token below one seen earlier.");
const LAST_SUCCESS: Gauge =
    Gauge("fence_last_success_timestamp_seconds", "Unix time of the latest success.");
const RUN_DURATION: Histogram = Histogram("fence_run_duration_seconds", "Duration of runs.");
const RENEWAL_DURATION: Histogram =
    Histogram("fence_renewal_duration_seconds", "Latency of successful renewals.");
const TTL_LEFT: Histogram =
    Histogram("fence_renewal_ttl_left_seconds", "Time that a lease had left when it was renewed.");

const OUTCOMES: [&str; 8] =
    ["succeeded", "failed", "panicked", "unknown", "lost", "superseded", "dropped", "postponed"];

/// A span at level INFO, because some formatters log the start and end of a span at its level. If
/// INFO is filtered out it has level WARN, so that warnings keep its fields.
macro_rules! visible_span {
    ($(parent: $parent:expr,)? $name:literal, $($fields:tt)+) => {{
        let span = span!(target: RUN, $(parent: $parent,)? Level::INFO, $name, $($fields)+);
        if span.is_disabled() && has_subscriber() {
            span!(target: RUN, $(parent: $parent,)? Level::WARN, $name, $($fields)+)
        } else {
            span
        }
    }};
}

/// Without one, `tracing` passes each new span to the `log` crate, as a line at the span's level.
fn has_subscriber() -> bool {
    dispatcher::get_default(|subscriber| !subscriber.is::<NoSubscriber>())
}

/// Gives a run's span the status of an error in OpenTelemetry. Call it after the run's last log
/// line, because a formatter would print the field in every later one.
pub(crate) fn mark_failed(run_span: &Span) {
    // Without a subscriber, `tracing` would pass the field to the `log` crate as a line of its own.
    if !run_span.is_disabled() {
        // In lower case, because a task of the job may log later, and alerts search for "ERROR".
        run_span.record("otel.status_code", "error");
    }
}

/// Reports the events of one fence.
#[derive(Clone, Default)]
pub(crate) struct Telemetry {
    /// See [`FenceBuilder::label`](crate::FenceBuilder::label).
    pub(crate) label: Option<Arc<str>>,
}

impl Telemetry {
    /// Names the fence in what is logged outside its runs. Without a label there is no such span.
    pub(crate) fn fence_span(&self) -> Span {
        match self.label.as_deref() {
            Some(fence) => visible_span!("fence", fence),
            None => Span::none(),
        }
    }

    pub(crate) fn run_span(
        &self,
        job: &str,
        lease: &LeaseName,
        token: FenceToken,
        work_key: Option<&str>,
        attempt: Option<u32>,
        reporting: &Reporting,
    ) -> Span {
        let fence = self.label.as_deref();
        let lease = lease.as_str();
        let token = token.get();
        let span = if reporting.is_detached {
            visible_span!(
                parent: None, "run", fence, job, lease, token, work_key, attempt,
                otel.status_code = Empty
            )
        } else {
            visible_span!(
                "run",
                fence,
                job,
                lease,
                token,
                work_key,
                attempt,
                otel.status_code = Empty
            )
        };
        span.follows_from(reporting.follows_from.clone());
        span
    }

    fn series<'a>(&'a self, job: &'a Arc<str>) -> Series<'a> {
        Series { fence: self.label.as_ref(), job }
    }

    /// Creates the job's counters at zero, because Prometheus sees no increase in a series that
    /// starts at one.
    pub(crate) fn register(&self, job: &Arc<str>) {
        RUNS.describe();
        for outcome in OUTCOMES {
            RUNS.add_outcome(self.series(job), outcome, 0);
        }
        for counter in [
            START_FAILURES,
            TAKEOVERS,
            SKIPPED,
            GIVEN_UP,
            RENEWAL_FAILURES,
            LEASES_LOST,
            STALE_WRITES,
            UNKNOWN_COMMITS,
            TOKEN_SETBACKS,
        ] {
            counter.describe();
            counter.add(self.series(job), 0);
        }
        LAST_SUCCESS.describe();
        [RUN_DURATION, RENEWAL_DURATION, TTL_LEFT].iter().for_each(Histogram::describe);
    }

    /// `note` is the outcome as the lease row stores it, such as `failed: no such tenant`.
    pub(crate) fn run_ended(&self, job: &Arc<str>, note: &str, took: Duration) {
        let outcome = OUTCOMES.into_iter().find(|word| note.starts_with(word)).unwrap_or("unknown");
        RUNS.add_outcome(self.series(job), outcome, 1);
        RUN_DURATION.record(self.series(job), took);
        if outcome == "succeeded" {
            LAST_SUCCESS.set(
                self.series(job),
                SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
            );
        }
    }

    pub(crate) fn start_failed(&self, job: &Arc<str>) {
        START_FAILURES.describe();
        START_FAILURES.add(self.series(job), 1);
    }

    /// A query of the scheduler failed, or a list did or lost most of its jobs.
    pub(crate) fn scheduler_failed(&self) {
        self.start_failed(&"(scheduler)".into());
    }

    pub(crate) fn took_over(&self, job: &Arc<str>) {
        TAKEOVERS.add(self.series(job), 1);
    }

    pub(crate) fn skipped(&self, job: &Arc<str>) {
        SKIPPED.add(self.series(job), 1);
    }

    fn gave_up(&self, job: &Arc<str>) {
        GIVEN_UP.add(self.series(job), 1);
    }

    pub(crate) fn renewed(&self, job: &Arc<str>, took: Duration, ttl_left: Duration) {
        RENEWAL_DURATION.record(self.series(job), took);
        TTL_LEFT.record(self.series(job), ttl_left);
    }

    pub(crate) fn renewal_failed(&self, job: &Arc<str>) {
        RENEWAL_FAILURES.add(self.series(job), 1);
    }

    pub(crate) fn lease_lost(&self, job: &Arc<str>) {
        LEASES_LOST.add(self.series(job), 1);
    }

    pub(crate) fn stale_write(&self, job: &Arc<str>) {
        STALE_WRITES.add(self.series(job), 1);
    }

    pub(crate) fn unknown_commit(&self, job: &Arc<str>) {
        UNKNOWN_COMMITS.add(self.series(job), 1);
    }

    pub(crate) fn token_set_back(&self, job: &Arc<str>) {
        TOKEN_SETBACKS.add(self.series(job), 1);
    }
}
