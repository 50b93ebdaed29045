//! A job as a value: what `#[fenced_job]` makes of a function, and its boxed form.

use std::{fmt, future::Future, pin::Pin};

use crate::{
    base::model::{
        lease::{Lease, LeaseOptions, Untyped},
        work::Work,
    },
    db::Backend,
    job::context::FenceCtx,
};

// rustdoc shows the methods of `FenceCtx` in the order of these modules. The blank lines keep
// rustfmt from sorting them.
mod common_calls;

mod fenced_pool;

#[cfg(feature = "steps")]
mod steps;

#[cfg(feature = "steps")]
mod effect;

#[cfg(feature = "postgres")]
pub(crate) mod on_driver;

#[cfg(feature = "postgres")]
mod guarded;

mod decisions;

pub(crate) mod context;

pub(crate) mod lease_queries;
#[cfg(feature = "steps")]
mod lossy_json;
#[cfg(feature = "steps")]
pub(crate) mod records;
#[cfg(feature = "steps")]
mod step_runner;
mod stop_token;
#[cfg(feature = "steps")]
mod stored_value;
mod transact;

/// A job that a [`Fence`](crate::Fence) can run. It does nothing until then.
///
/// Calling a `#[fenced_job]` function returns a value that implements this trait. A manual
/// implementation gets no compile-time checks, so it could hold a pool.
#[must_use = "a job does nothing until a `Fence` runs it: `fence.run(job).await`"]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a fenced job",
    label = "not a fenced job",
    note = "annotate an async function with `#[fenced_job(lease = \"group:name\")]` and pass \
            what calling it returns: `fence.run(job(…)).await`"
)]
pub trait FencedJob: Send + Sized {
    /// The database that holds the lease table.
    type Db: Backend;
    /// The lease that fences the job's writes.
    type Lease: Lease;
    /// What the job returns when it succeeds.
    type Output: Send;
    /// The job's error. The lease row stores up to 490 characters of its `{:#}`. `#[fenced_job]`
    /// adds its sources, which a manual implementation must display itself.
    type Error: fmt::Display + Send;

    /// The job's name, for log lines.
    fn name(&self) -> &'static str;

    /// The lease to acquire.
    fn lease(&self) -> Self::Lease;

    /// The lease options, as set in the attribute.
    fn options(&self) -> LeaseOptions;

    /// The unit of work that must be done only once, or [`Work::unnamed`].
    fn work(&self) -> Work;

    /// Runs the job's body, with a context that lives as long as the run. Only
    /// [`Fence::run`](crate::Fence::run) can supply `start`, which keeps one job from running
    /// another under the wrong lease.
    fn run(
        self,
        ctx: &FenceCtx<Self::Db, Self::Lease>,
        start: Start,
    ) -> impl Future<Output = Result<Self::Output, Self::Error>> + Send;

    /// Erases the job's type, for use in collections and trait objects.
    fn boxed<'a>(self) -> BoxJob<'a, Self::Db, Self::Output, Self::Error, Self::Lease>
    where
        Self: 'a,
    {
        BoxJob(Box::new(self))
    }
}

/// Proof from [`Fence::run`](crate::Fence::run) that the job's lease was acquired. A wrapper passes
/// it to the inner job.
#[derive(Debug)]
pub struct Start(());

impl Start {
    pub(crate) fn acquired() -> Self {
        Self(())
    }
}

type JobFuture<'c, T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'c>>;

trait ErasedJob<DB: Backend, L, T, E>: Send {
    fn name(&self) -> &'static str;
    fn lease(&self) -> L;
    fn options(&self) -> LeaseOptions;
    fn work(&self) -> Work;
    fn run<'c>(self: Box<Self>, ctx: &'c FenceCtx<DB, L>, start: Start) -> JobFuture<'c, T, E>
    where
        Self: 'c;
}

impl<J: FencedJob> ErasedJob<J::Db, J::Lease, J::Output, J::Error> for J {
    fn name(&self) -> &'static str {
        FencedJob::name(self)
    }

    fn lease(&self) -> J::Lease {
        FencedJob::lease(self)
    }

    fn options(&self) -> LeaseOptions {
        FencedJob::options(self)
    }

    fn work(&self) -> Work {
        FencedJob::work(self)
    }

    fn run<'c>(
        self: Box<Self>,
        ctx: &'c FenceCtx<J::Db, J::Lease>,
        start: Start,
    ) -> JobFuture<'c, J::Output, J::Error>
    where
        Self: 'c,
    {
        Box::pin((*self).run(ctx, start))
    }
}

/// A type-erased [`FencedJob`]. See [`FencedJob::boxed`].
pub struct BoxJob<'a, DB: Backend, T, E, L = Untyped>(Box<dyn ErasedJob<DB, L, T, E> + 'a>);

impl<DB: Backend, T: Send, E: fmt::Display + Send, L: Lease> FencedJob for BoxJob<'_, DB, T, E, L> {
    type Db = DB;
    type Lease = L;
    type Output = T;
    type Error = E;

    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn lease(&self) -> L {
        self.0.lease()
    }

    fn options(&self) -> LeaseOptions {
        self.0.options()
    }

    fn work(&self) -> Work {
        self.0.work()
    }

    async fn run(self, ctx: &FenceCtx<DB, L>, start: Start) -> Result<T, E> {
        self.0.run(ctx, start).await
    }
}

impl<DB: Backend, T, E, L> fmt::Debug for BoxJob<'_, DB, T, E, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BoxJob").field(&self.0.name()).finish()
    }
}
