//! Runs a job in a task of its own.

use std::{
    fmt,
    future::Future,
    panic::{AssertUnwindSafe, resume_unwind},
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::FutureExt;
use tokio::{
    sync::oneshot,
    task::{JoinError, JoinHandle},
};

use super::{Fence, own_runtime::spawn_on};
use crate::{
    base::{
        error::{Error, ErrorKind},
        model::lease::{FenceToken, Lease, LeaseName},
        telemetry::reporting::Reporting,
    },
    db::Backend,
    job::FencedJob,
    lease::run_error::RunError,
    run::{job::run, log},
    work::job_spec::Caller,
};

/// # Start a job from a request
impl<DB: Backend> Fence<DB> {
    #[doc = page!("api/Fence.start")]
    pub async fn start<J>(
        &self,
        job: J,
    ) -> Result<RunHandle<J::Output, J::Error>, RunError<J::Error>>
    where
        J: FencedJob<Db = DB> + 'static,
    {
        let (shared, name, lease) =
            (self.shared.clone(), job.work().job_name(job.name()), job.lease().lease_name().ok());
        let (acquired, started) = oneshot::channel();
        let caller = (Caller::Run, Reporting::detached(false));
        let task = async move {
            let telemetry = shared.telemetry.clone();
            let run = run(shared, job, caller, Some(acquired));
            let ended = AssertUnwindSafe(run).catch_unwind().await;
            log::not_started(&telemetry, &name, lease.as_ref(), &ended, false);
            ended.flatten().unwrap_or_else(|panic| resume_unwind(panic))
        };
        let (report, spawned) = oneshot::channel();
        let spawn = Box::new(move || drop(report.send(tokio::spawn(task))));
        spawn_on(&self.shared.connections.own_runtime, spawn);
        let task = spawned.await.map_err(|_| runtime_ended())?;
        match started.await {
            Ok((lease, fence_token)) => Ok(RunHandle { lease, fence_token, task }),
            Err(_) => match joined(task.await) {
                Err(error) => Err(error),
                Ok(_) => unreachable!("a run reports its lease before its job starts"),
            },
        }
    }
}

/// A run that [`Fence::start`] has started. Await it for the result that [`Fence::run`] would give,
/// or drop it to let the run continue. A panic in the job resumes in the task that awaits this.
pub struct RunHandle<T, E> {
    lease: LeaseName,
    fence_token: FenceToken,
    task: JoinHandle<Result<T, RunError<E>>>,
}

impl<T, E> RunHandle<T, E> {
    /// The run's lease, for the methods of [`Admin`](crate::Admin).
    #[must_use]
    pub fn lease_name(&self) -> &LeaseName {
        &self.lease
    }

    /// The run's fencing token.
    #[must_use]
    pub fn fence_token(&self) -> FenceToken {
        self.fence_token
    }

    /// Returns whether the run has ended.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }
}

impl<T, E> Future for RunHandle<T, E> {
    type Output = Result<T, RunError<E>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.task.poll_unpin(cx).map(joined)
    }
}

impl<T, E> fmt::Debug for RunHandle<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunHandle")
            .field("lease", &self.lease)
            .field("fence_token", &self.fence_token)
            .finish_non_exhaustive()
    }
}

fn joined<T, E>(task: Result<Result<T, RunError<E>>, JoinError>) -> Result<T, RunError<E>> {
    task.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(_) => Err(runtime_ended()),
    })
}

fn runtime_ended<E>() -> RunError<E> {
    let message = "the run's tokio runtime ended, so its outcome is unknown. Call \
                   `Fence::shutdown` before the runtime ends";
    RunError::Unknown { error: Error::new(ErrorKind::Unknown, message), job: None }
}
