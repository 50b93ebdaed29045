//! Interrupts a job at one of its statements, without a change to its source.

use std::{
    future::pending,
    panic::{AssertUnwindSafe, resume_unwind},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
};

use fence_runtime::{FenceCtx, FencedJob, LeaseOptions, Start, Work};
use fence_tests::{parked::HOUR, stepper::within};
use futures_util::FutureExt;
use tokio::sync::Notify;

tokio::task_local! {
    static CURRENT: Arc<Interruption>;
}

pub enum Cause {
    /// The open transaction rolls back, and the run neither ends nor releases its lease.
    Kill,
    /// This function begins the replica's shutdown, and the job continues.
    Deploy(Box<dyn Fn() + Send + Sync>),
}

/// Unwinds a killed job. Dropping it at its next await would be too late, because a fast database
/// can let it commit without yielding.
struct Killed;

pub struct Interruption {
    cause: Cause,
    /// The number of the statement, from 1. The interruption precedes it.
    statement: u32,
    statements_built: AtomicU32,
    happened: Notify,
}

impl Interruption {
    pub fn new(cause: Cause, statement: u32) -> Arc<Self> {
        Arc::new(Self {
            cause,
            statement,
            statements_built: AtomicU32::new(0),
            happened: Notify::new(),
        })
    }

    pub async fn happened(&self) {
        within("the job is interrupted", self.happened.notified()).await;
    }
}

/// Called for each statement that a job builds.
pub fn count_statement() {
    let Ok(interruption) = CURRENT.try_with(Arc::clone) else { return };
    if interruption.statements_built.fetch_add(1, SeqCst) + 1 != interruption.statement {
        return;
    }
    interruption.happened.notify_one();
    match &interruption.cause {
        Cause::Kill => resume_unwind(Box::new(Killed)),
        Cause::Deploy(begin_shutdown) => begin_shutdown(),
    }
}

/// A job with a TTL of an hour, so that a stalled machine does not cost it the lease.
pub struct UnderTest<J> {
    pub job: J,
    /// Replaces the job's schedule or `once` key.
    pub work: Option<Work>,
    pub interruption: Option<Arc<Interruption>>,
}

impl<J: FencedJob> FencedJob for UnderTest<J> {
    type Db = J::Db;
    type Lease = J::Lease;
    type Output = J::Output;
    type Error = J::Error;

    fn name(&self) -> &'static str {
        self.job.name()
    }

    fn lease(&self) -> J::Lease {
        self.job.lease()
    }

    fn options(&self) -> LeaseOptions {
        self.job.options().ttl(HOUR)
    }

    fn work(&self) -> Work {
        self.work.clone().unwrap_or_else(|| self.job.work())
    }

    async fn run(
        self,
        ctx: &FenceCtx<J::Db, J::Lease>,
        start: Start,
    ) -> Result<J::Output, J::Error> {
        let run = self.job.run(ctx, start);
        let Some(interruption) = self.interruption else {
            return run.await.inspect_err(|error| println!("the job has failed: {error:#}"));
        };
        match AssertUnwindSafe(CURRENT.scope(interruption, run)).catch_unwind().await {
            Ok(result) => result,
            Err(panic) if panic.is::<Killed>() => pending().await,
            Err(panic) => resume_unwind(panic),
        }
    }
}
