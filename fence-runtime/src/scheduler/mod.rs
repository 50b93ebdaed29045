//! Runs many scheduled jobs from one loop, without a leader or a queue.
//!
//! [`core`](self::core) makes the decisions, and [`event_loop`] does the I/O. Read them first.

use std::{
    convert::Infallible,
    fmt,
    future::{Future, pending, ready},
    panic::resume_unwind,
    sync::Arc,
    time::Duration,
};

use tokio::task::{JoinError, JoinHandle, JoinSet};

#[cfg(feature = "testing")]
pub use self::stepped::Stepped;
use self::{
    continuous::Continuous,
    core::Mode,
    event_loop::{EventLoop, Spawn},
    source::Source,
};
use crate::{
    backend::Backend,
    compiled,
    error::Error,
    fence::Fence,
    job::FencedJob,
    state::shared::Shared,
    telemetry::{given_up::GivenUp, reporting::DueRuns},
};

mod catalog;
mod clock;
mod continuous;
mod core;
pub(crate) mod event_loop;
mod launch;
mod lists;
mod live_names;
pub(crate) mod pass;
mod planning;
mod poll;
mod reports;
mod source;
#[cfg(feature = "testing")]
mod stepped;

const TARGET: &str = "fence_runtime::scheduler";
const SHORTEST_INTERVAL: Duration = Duration::from_millis(1);
const LONGEST_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// # Run jobs on a schedule
impl<DB: Backend> Fence<DB> {
    /// Starts to build a scheduler for jobs with `cron`, `every` or `once`, and for continuous
    /// jobs. Run the same one on every replica. See [Schedules](crate::manual::schedules).
    pub fn scheduler<'a>(&self) -> Scheduler<'a, DB> {
        Scheduler {
            shared: self.shared.clone(),
            sources: Vec::new(),
            continuous: Vec::new(),
            concurrency: 4,
            poll_interval: Duration::from_secs(1),
            reload_interval: Duration::from_secs(60),
            on_given_up: None,
        }
    }
}

/// Runs jobs when they are due by the database's clock, retries them with a backoff that all
/// replicas share, and carries out requests.
///
/// Get one from [`Fence::scheduler`], add jobs with [`job`](Self::job), [`each`](Self::each) or
/// [`continuous`](Self::continuous), and call [`spawn`](Self::spawn). See
/// [Schedules](crate::manual::schedules).
///
/// # Limits
///
/// * **Give different jobs different leases.** Work keys belong to the lease, so two jobs on one
///   lease must never be due at the same time. If they are, the second skips that occurrence with a
///   warning. Within one scheduler, a second job with the same lease and schedule is rejected. For
///   required jobs, the status reports [conflicts](crate::manual::changing_jobs#conflicts), also
///   between two services, with
///   [some exceptions](crate::Admin::dismiss_conflicts).
/// * A replica that finds a job's lease held tries again after a growing delay, of up to ten poll
///   intervals. For a job that runs every few seconds, set `catch_up` to cover twice that delay.
/// * A scheduler keeps up to 200,000 pending retries in memory, and as many other requests. It
///   takes on further ones as these end.
/// * If the database's clock jumps ahead, the occurrences due at that time run early, and not
///   again. Once the clock is corrected, the job continues with those that the jump has skipped.
/// * The scheduler sends no query between its polls, runs and reloads. With a long `poll_interval`,
///   a hosted database can sleep. While a job is paused, it polls at least every 5 s.
#[must_use = "call `spawn()`, `run().await` or `run_due().await`"]
pub struct Scheduler<'a, DB: Backend> {
    shared: Arc<Shared<DB>>,
    sources: Vec<Source<'a, DB>>,
    /// The indexes of the sources that have a continuous job.
    continuous: Vec<usize>,
    concurrency: usize,
    poll_interval: Duration,
    reload_interval: Duration,
    on_given_up: Option<Box<dyn Fn(GivenUp) + Send + Sync>>,
}

impl<'a, DB: Backend> Scheduler<'a, DB> {
    /// Adds a job. `job` is also called to read the job's settings, so it must be cheap and have no
    /// side effects. A changed schedule is noticed at the next [reload](Self::reload_interval).
    pub fn job<J>(self, job: impl Fn() -> J + Send + Sync + 'a) -> Self
    where
        J: FencedJob<Db = DB> + 'a,
    {
        self.each(|| ready(Ok::<_, Infallible>([()])), move |()| job())
    }

    /// Adds a job that should always run on one replica, such as an outbox relay.
    ///
    /// The job should return `Ok` when [`ctx.stopping()`](crate::FenceCtx::stopping) resolves;
    /// otherwise a shutdown cancels it after the grace period. It takes no
    /// [slot](Self::concurrency), and cannot have `once`, `every`, `cron`, `max_attempts` or steps.
    /// The manual has [an example](crate::manual::schedules#continuous-jobs).
    ///
    /// # Restarts and health
    ///
    /// Whenever the job ends, a replica starts it again after its `backoff`: by default 1 s,
    /// doubling up to a minute. A run that lasts a minute resets the delay. After a shutdown,
    /// another replica takes over at its next poll. To restart the job by hand, `revoke` its lease.
    /// `fence trigger LEASE` ends its backoff. If one failed item should not delay the others,
    /// handle its error inside the loop.
    ///
    /// The job's health is `running` while its lease is held, and `failing` between failed runs. It
    /// is overdue if no replica has run it, or it has kept failing, for the
    /// [grace period of the status](crate::Admin::with_grace_period). fence cannot see whether its
    /// loop makes progress.
    pub fn continuous<J>(mut self, job: impl Fn() -> J + Send + Sync + 'a) -> Self
    where
        J: FencedJob<Db = DB> + 'a,
    {
        self.continuous.push(self.sources.len());
        self.job(move || Continuous(job()))
    }

    /// Adds a job for each item of a list.
    ///
    /// With `cron` or `every`, an item is for example a tenant, and needs its own lease. With
    /// `once`, it is [open work](crate::manual::steps#resume-open-work) such as a payout, which
    /// runs until it is done; items with different keys may share a lease.
    ///
    /// The list is [reloaded](Self::reload_interval). If that fails, panics or takes more than a
    /// minute, the error is logged and the previous list stays in use. A running job finishes even
    /// if its item has left the list.
    ///
    /// # Open work
    ///
    /// * A list can be outdated. If an item can be cancelled, check its row in the job's first
    ///   step.
    /// * A finished item leaves only its completion record, so it does not run again if it is still
    ///   listed. That also holds if it has new rows. A scheduler logs the number of such items once
    ///   for each list.
    /// * An item that leaves the list after a failed or postponed attempt becomes unfinished after
    ///   the grace period. [`fence cancel LEASE KEY`](crate::Admin::cancel) closes
    ///   it at once.
    /// * fence knows an item from its first attempt on. To notice that no replica starts any, alert
    ///   on the age of your oldest open row. A run that lasts 12 hours is overdue.
    /// * An item with an invalid lease name or key is reported as `rejected`.
    pub fn each<T, I, E, F, J>(
        mut self,
        list: impl FnMut() -> F + Send + 'a,
        job: impl Fn(T) -> J + Send + Sync + 'a,
    ) -> Self
    where
        F: Future<Output = Result<I, E>> + Send + 'a,
        I: IntoIterator<Item = T>,
        E: fmt::Display,
        T: Clone + Send + Sync + 'a,
        J: FencedJob<Db = DB> + 'a,
    {
        self.sources.push(source::erase(list, job));
        self
    }

    /// Sets how many jobs this replica runs at once, at least 1. Default: 4.
    ///
    /// Raise [`fenced_connections`](crate::FenceBuilder::fenced_connections) with it, or jobs wait
    /// for each other's transactions.
    ///
    /// # Slots
    ///
    /// Each running job takes one slot. Each call of `job` or `each` is one list, and operators'
    /// requests are another. A free slot goes to the list that has the fewest running jobs. With
    /// several lists and several slots, one slot is kept for the other lists. Jobs that share a
    /// lease take turns, and a job that would keep losing its turn may use that slot. A turn is one
    /// run, so a slow job delays all jobs on its lease.
    ///
    /// If a due job has waited 10 s for a slot, a warning names the jobs that hold the slots. After
    /// 30 s, its status names them too. Both times are shorter with a `poll_interval` below a
    /// second.
    ///
    /// A hung job keeps its slot and its lease. Set `max_runtime` to end it.
    pub fn concurrency(mut self, jobs: usize) -> Self {
        self.concurrency = jobs.max(1);
        self
    }

    /// How often the scheduler reads the database's clock and looks for requests and pauses: 1 ms
    /// to a day. Default: 1 s. Occurrences start on time whatever this is.
    ///
    /// A due job whose lease is held or paused is checked again after one to ten intervals,
    /// each of at most 5 s. So is the database after a failed query.
    pub fn poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = interval.clamp(SHORTEST_INTERVAL, LONGEST_INTERVAL);
        self
    }

    /// How often the lists of [`each`](Self::each) are reloaded: 1 ms to a day. Default: 60 s.
    pub fn reload_interval(mut self, interval: Duration) -> Self {
        self.reload_interval = interval.clamp(SHORTEST_INTERVAL, LONGEST_INTERVAL);
        self
    }

    /// Calls `hook` when work is given up after an attempt, for example to report it to an error
    /// tracker.
    ///
    /// ```rust,no_run
    /// # fn report(_: &str) {}
    /// # fn example(scheduler: fence_runtime::Scheduler<'static, sqlx::Postgres>) {
    /// let scheduler = scheduler.on_given_up(|work| {
    ///     report(&format!("{} on {} is given up: {}", work.job, work.lease, work.error));
    /// });
    /// scheduler.spawn();
    /// # }
    /// ```
    ///
    /// The hook gets work that is given up by its job, at `max_attempts` or by the schedule, also
    /// after a crash or a timeout. It runs at most once each time, on the replica that stores that
    /// outcome. A shutdown waits briefly for it, but a crash can lose the call, so keep the alert
    /// on unfinished work.
    ///
    /// The hook has threads of its own, so it may block or panic without affecting a job. Up to 8
    /// calls run at once, and 10,000 more wait. The first scheduler of a fence that has a hook also
    /// gets the work that the fence's other runs give up, such as those of [`Fence::start`].
    pub fn on_given_up(mut self, hook: impl Fn(GivenUp) + Send + Sync + 'static) -> Self {
        self.on_given_up = Some(Box::new(hook));
        self
    }

    /// Runs until [`shutdown`](Fence::shutdown) has begun or the fence's pool is closed, and the
    /// running jobs have ended.
    ///
    /// Nothing else ends it. Runs are [logged](crate::manual::monitoring#logs). An invalid job, an
    /// outage or a missing migration is logged as an error and retried.
    ///
    /// All jobs run on the task that awaits this future, which lets them borrow. One that blocks
    /// delays the others, and is named in a warning. Prefer [`spawn`](Self::spawn).
    ///
    /// # Cancel safety
    /// Dropping the future cancels the running jobs, as for [`Fence::run`].
    pub fn run(self) -> impl Future<Output = ()> + Send + use<'a, DB> {
        compiled::run_scheduler(self)
    }

    pub(crate) async fn run_inner(self) {
        EventLoop::new(self, Mode::Service).run().await;
    }

    #[doc = include_str!("run_due.md")]
    pub fn run_due(self) -> impl Future<Output = Result<DueRuns, Error>> + Send + use<'a, DB> {
        compiled::run_due(self)
    }

    /// For fence's own simulation: a scheduler that works only during [`Stepped::step`].
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    pub fn stepped(self) -> Stepped<'a, DB> {
        Stepped(EventLoop::new(self, Mode::Service))
    }
}

impl<DB: Backend> Scheduler<'static, DB> {
    /// As [`run`](Self::run), but on a new task, and with a task for each run and each list. On a
    /// multi-threaded runtime, a job that blocks then delays no other. The jobs must own their
    /// arguments.
    ///
    /// Dropping the handle leaves the scheduler running. Aborting it cancels the running jobs.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn spawn(self) -> JoinHandle<()> {
        let event_loop = EventLoop::new(self, Mode::Service);
        tokio::spawn(compiled::run_scheduler_with_tasks(event_loop))
    }
}

/// Runs the loop with a task for each run and each list.
pub(crate) async fn run_with_tasks<DB: Backend>(mut event_loop: EventLoop<'static, DB>) {
    let spawn: Spawn<'static, DB> = |work| {
        // Dropping the set aborts the task.
        let mut task = JoinSet::new();
        task.spawn(work);
        Box::pin(async move {
            match task.join_next().await.map(|ended| ended.map_err(JoinError::try_into_panic)) {
                Some(Ok(response)) => response,
                Some(Err(Ok(panic))) => resume_unwind(panic),
                // The runtime is shutting down.
                _ => pending().await,
            }
        })
    };
    event_loop.spawn = Some(spawn);
    event_loop.run().await;
}

impl<DB: Backend> fmt::Debug for Scheduler<'_, DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scheduler").field("concurrency", &self.concurrency).finish_non_exhaustive()
    }
}
