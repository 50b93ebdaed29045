//! Tells a service's hook about work that was given up, on threads where it can disturb no job.

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
};

use tokio::{runtime::Handle, sync::watch};
use tracing::{Span, error, warn};

use super::{Telemetry, mark_failed, reporting::Reporting};
use crate::base::model::lease::LeaseName;

const TARGET: &str = "fence_runtime::scheduler";
/// Several, so that one call that hangs does not hold up the later events.
const MOST_THREADS: usize = 8;
const MOST_QUEUED: usize = 10_000;

/// A unit of work that is no longer retried. See [`on_given_up`](crate::Scheduler::on_given_up).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GivenUp {
    /// The job's name.
    pub job: String,
    /// Its lease.
    pub lease: LeaseName,
    /// `None` for a job without work keys.
    pub work_key: Option<String>,
    /// The number of its last attempt.
    pub attempt: u32,
    /// How that attempt ended, as the status shows it: `failed: …`, `panicked: …`, or `lost` after
    /// a crash, with the cause after a timeout.
    pub error: String,
    /// Why no retry follows, such as `attempt 5 was the last one allowed`.
    pub reason: String,
    /// Whether it is listed as [unfinished](crate::manual::incidents#find-unfinished-work).
    pub is_required: bool,
}

impl GivenUp {
    /// `error` is the event's, or a longer text of it. `is_repeat`: the schedule has already given
    /// up a period since its last success. Unless the work is required, that needs no second alert.
    pub(crate) fn log(&self, error: &str, is_repeat: bool, telemetry: &Telemetry) {
        let Self { job, lease, work_key, attempt, reason, is_required, .. } = self;
        telemetry.gave_up(&job.as_str().into());
        macro_rules! log {
            ($level:ident, $($message:tt)+) => {
                $level!(
                    target: "fence_runtime::schedule", %lease, job, work_key, attempt,
                    attempts = attempt, required = is_required, error, $($message)+
                )
            };
        }
        if is_repeat && !is_required {
            log!(warn, "work given up again: {reason}");
        } else {
            log!(error, "work given up: {reason}");
        }
    }
}

/// The event of a run whose release should give its work up. It is reported only if the database
/// confirms that, because a run that has lost its lease unawares is retried.
pub(crate) struct Expected {
    pub(crate) event: GivenUp,
    /// A longer text of the event's error.
    pub(crate) error: String,
    /// See [`GivenUp::log`].
    pub(crate) is_repeat: bool,
    /// The run's.
    pub(crate) span: Span,
    pub(crate) reporting: Reporting,
    pub(crate) telemetry: Telemetry,
}

impl Expected {
    pub(crate) fn report(self) {
        self.span.in_scope(|| self.event.log(&self.error, self.is_repeat, &self.telemetry));
        self.reporting.given_up(self.event.clone());
    }
}

/// The run has failed, whether or not its work is given up.
impl Drop for Expected {
    fn drop(&mut self) {
        mark_failed(&self.span);
    }
}

pub(crate) struct Hook {
    call: Box<dyn Fn(GivenUp) + Send + Sync>,
    queue: Mutex<VecDeque<GivenUp>>,
    /// It changes only while the queue is locked. A thread ends when the queue is empty.
    threads: watch::Sender<usize>,
    /// The hook may spawn tasks on the scheduler's runtime.
    runtime: Option<Handle>,
}

impl Hook {
    pub(crate) fn new(call: Box<dyn Fn(GivenUp) + Send + Sync>) -> Arc<Self> {
        let (queue, threads) = Default::default();
        Arc::new(Self { call, queue, threads, runtime: Handle::try_current().ok() })
    }

    /// Never waits for the hook.
    pub(crate) fn send(self: &Arc<Self>, event: GivenUp) {
        let mut queue = self.queue();
        if queue.len() >= MOST_QUEUED {
            let GivenUp { lease, job, work_key, .. } = event;
            let message = "`on_given_up` misses this work: its earlier calls have not returned";
            return error!(target: TARGET, %lease, job, work_key, "{message}");
        }
        queue.push_back(event);
        if *self.threads.borrow() < MOST_THREADS {
            let hook = self.clone();
            match thread::Builder::new().name("fence-hook".into()).spawn(move || hook.work()) {
                Ok(_) => self.threads.send_modify(|threads| *threads += 1),
                Err(error) => error!(target: TARGET, %error, "`on_given_up` got no thread"),
            }
        }
    }

    /// Resolves when every call has returned.
    pub(crate) async fn idle(&self) {
        // The sender lives in `self`, so the channel cannot be closed.
        let _ = self.threads.subscribe().wait_for(|threads| *threads == 0).await;
    }

    fn work(&self) {
        let _runtime = self.runtime.as_ref().map(Handle::enter);
        while let Some(event) = self.next() {
            let (lease, job) = (event.lease.clone(), event.job.clone());
            if catch_unwind(AssertUnwindSafe(|| (self.call)(event))).is_err() {
                error!(target: TARGET, %lease, job, "`on_given_up` has panicked");
            }
        }
    }

    fn next(&self) -> Option<GivenUp> {
        let mut queue = self.queue();
        if queue.is_empty() {
            self.threads.send_modify(|threads| *threads -= 1);
        }
        queue.pop_front()
    }

    fn queue(&self) -> MutexGuard<'_, VecDeque<GivenUp>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
