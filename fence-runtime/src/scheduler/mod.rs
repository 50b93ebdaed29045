//! Decides when each of many scheduled jobs is polled and started. It runs them from one loop,
//! without a leader or a queue, and uses `run` and the layers below it.
//!
//! [`core`](self::core) makes the decisions, and [`event_loop`] does the I/O. Read them first.
//! Only this file, [`source`] and [`continuous`] know the types of the jobs and of the database.

use std::{
    fmt,
    future::{Future, pending, ready},
    marker::PhantomData,
    panic::resume_unwind,
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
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
    base::{
        error::Error,
        telemetry::{given_up::GivenUp, reporting::DueRuns},
    },
    db::Backend,
    fence::Fence,
    job::FencedJob,
    lease::state::shared::FenceState,
};

mod catalog;
mod clock;
mod continuous;
mod core;
mod event_loop;
mod finished;
mod launch;
mod lingering;
mod lists;
mod live_names;
mod lost_work;
mod pass;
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
        let setup = Setup {
            shared: self.shared.clone(),
            sources: Vec::new(),
            continuous: Vec::new(),
            concurrency: 4,
            poll_interval: Duration::from_secs(1),
            reload_interval: Duration::from_secs(60),
            on_given_up: None,
        };
        Scheduler { setup, database: PhantomData }
    }
}

#[doc = page!("api/Scheduler")]
#[must_use = "call `spawn()`, `run().await` or `run_due().await`"]
pub struct Scheduler<'a, DB: Backend> {
    setup: Setup<'a>,
    database: PhantomData<fn() -> DB>,
}

/// The jobs and options of a scheduler.
struct Setup<'a> {
    shared: Arc<FenceState>,
    sources: Vec<Source<'a>>,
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
        self.each(|| ready(Ok::<_, !>([()])), move |()| job())
    }

    #[doc = page!("api/Scheduler.continuous")]
    pub fn continuous<J>(mut self, job: impl Fn() -> J + Send + Sync + 'a) -> Self
    where
        J: FencedJob<Db = DB> + 'a,
    {
        self.setup.continuous.push(self.setup.sources.len());
        self.job(move || Continuous(job()))
    }

    #[doc = page!("api/Scheduler.each")]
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
        self.setup.sources.push(source::erase(list, job));
        self
    }

    #[doc = page!("api/Scheduler.concurrency")]
    pub fn concurrency(mut self, jobs: usize) -> Self {
        self.setup.concurrency = jobs.max(1);
        self
    }

    /// How often the scheduler reads the database's clock and looks for requests and pauses: 1 ms
    /// to a day. Default: 1 s. Occurrences start on time whatever this is.
    ///
    /// A due job whose lease is held starts within two intervals of the lease's expiry. One whose
    /// lease is paused is checked again after one to ten intervals, and so is the database after a
    /// failed query. These intervals last at most 5 s.
    pub fn poll_interval(mut self, interval: Duration) -> Self {
        self.setup.poll_interval = interval.clamp(SHORTEST_INTERVAL, LONGEST_INTERVAL);
        self
    }

    /// How often the lists of [`each`](Self::each) are reloaded: 1 ms to a day. Default: 60 s.
    pub fn reload_interval(mut self, interval: Duration) -> Self {
        self.setup.reload_interval = interval.clamp(SHORTEST_INTERVAL, LONGEST_INTERVAL);
        self
    }

    #[doc = page!("api/Scheduler.on_given_up")]
    pub fn on_given_up(mut self, hook: impl Fn(GivenUp) + Send + Sync + 'static) -> Self {
        self.setup.on_given_up = Some(Box::new(hook));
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
        run(self.setup)
    }

    #[doc = page!("api/Scheduler.run_due")]
    pub fn run_due(self) -> impl Future<Output = Result<DueRuns, Error>> + Send + use<'a, DB> {
        pass::run_due(self.setup)
    }

    /// For fence's own simulation: a scheduler that works only during [`Stepped::step`].
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    pub fn stepped(self) -> Stepped<'a> {
        Stepped(EventLoop::new(self.setup, Mode::Service))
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
        let event_loop = EventLoop::new(self.setup, Mode::Service);
        tokio::spawn(run_with_tasks(event_loop))
    }
}

fn run(setup: Setup<'_>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        EventLoop::new(setup, Mode::Service).run().await;
    })
}

/// Runs the loop with a task for each run and each list.
fn run_with_tasks(mut event_loop: EventLoop<'static>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let spawn: Spawn<'static> = |work| {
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
    })
}

impl<DB: Backend> fmt::Debug for Scheduler<'_, DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scheduler")
            .field("concurrency", &self.setup.concurrency)
            .finish_non_exhaustive()
    }
}
