//! A closure as a [`FencedJob`], for tests that need no function of their own.
//!
//! ```ignore
//! fence.run(job("lease", |ctx| Box::pin(async move { ctx.check().await }))).await
//! ```
//!
//! Where the steps of a job matter, use an [`Owner`](crate::owner::Owner).

use std::{fmt, future::Future, pin::Pin, time::Duration};

use fence_runtime::{
    Backend, Error, Fence, FenceCtx, FencedJob, LeaseOptions, OnLost, Start, Work,
};

use crate::{owner::Named, stepper::within};

/// What a closure returns.
pub type Body<'c, T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'c>>;

type Closure<'j, DB, T, E> =
    Box<dyn for<'c> FnOnce(&'c FenceCtx<DB, Named>) -> Body<'c, T, E> + Send + 'j>;

/// A job of a closure. Boxed, so that the code that runs a job is not compiled anew for each of a
/// thousand closures.
pub struct Job<'j, DB: Backend, T, E> {
    path: &'static str,
    lease: Named,
    options: LeaseOptions,
    work: Work,
    body: Closure<'j, DB, T, E>,
}

/// A job that holds this lease while the closure's future runs.
pub fn job<'j, DB: Backend, T, E>(
    lease: impl Into<String>,
    body: impl for<'c> FnOnce(&'c FenceCtx<DB, Named>) -> Body<'c, T, E> + Send + 'j,
) -> Job<'j, DB, T, E> {
    let (lease, options, work) = (Named(lease.into()), LeaseOptions::new(), Work::unnamed());
    Job { path: "closure", lease, options, work, body: Box::new(body) }
}

/// A job that does nothing but hold its lease for a moment, and returns its fencing token.
pub fn token_of<DB: Backend>(lease: impl Into<String>) -> Job<'static, DB, i64, Error> {
    job(lease, |ctx| {
        let token = ctx.fence_token().get();
        Box::pin(async move { Ok(token) })
    })
}

/// An error whose text panics.
#[derive(Debug)]
pub struct Unspeakable;

impl fmt::Display for Unspeakable {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("as any code may")
    }
}

/// Waits until nobody holds the lease, which must be soon. Then acquires it for a moment, and
/// returns that fencing token.
///
/// # Panics
/// If the lease is not free within [`LIMIT`](crate::stepper::LIMIT).
pub async fn free_soon<DB: Backend>(fence: &Fence<DB>, lease: &str) -> i64 {
    let ask = async {
        loop {
            // Not with `wait`, which pauses too long between two tries for a test.
            match fence.run(token_of(lease).ttl(Duration::from_secs(3600))).await {
                Ok(token) => return token,
                Err(error) if error.is_contended() => {
                    tokio::time::sleep(Duration::from_millis(2)).await
                }
                Err(error) => panic!("{lease:?}: {error}"),
            }
        }
    };
    within(&format!("{lease:?} is free"), ask).await
}

impl<DB: Backend, T, E> Job<'_, DB, T, E> {
    /// The lease's time to live.
    pub fn ttl(self, ttl: Duration) -> Self {
        self.with(|options| options.ttl(ttl))
    }

    /// The time between two renewals.
    pub fn renew(self, every: Duration) -> Self {
        self.with(|options| options.renew(every))
    }

    /// How long `run` keeps asking for a lease that somebody else holds.
    pub fn wait(self, wait: Duration) -> Self {
        self.with(|options| options.wait(wait))
    }

    /// For how long the lease is renewed.
    pub fn max_runtime(self, limit: Duration) -> Self {
        self.with(|options| options.max_runtime(limit))
    }

    /// For how long the job may show no progress.
    pub fn progress_timeout(self, timeout: Duration) -> Self {
        self.with(|options| options.progress_timeout(timeout))
    }

    /// What happens when the lease is lost.
    pub fn on_lost(self, on_lost: OnLost) -> Self {
        self.with(|options| options.on_lost(on_lost))
    }

    /// The version of its plan.
    pub fn generation(self, generation: i64) -> Self {
        self.with(|options| options.generation(generation))
    }

    /// Lets it use a fenced pool.
    pub fn fenced_pool(self) -> Self {
        self.with(|options| options.fenced_pool(true))
    }

    /// Which piece of work it does. A schedule has the defaults that the macro gives to a sweep.
    pub fn work(mut self, work: Work) -> Self {
        self.work = work.ignores_period();
        self
    }

    /// The path of its function, which gives it its default name.
    pub fn path(self, path: &'static str) -> Self {
        Self { path, ..self }
    }

    fn with(mut self, change: impl FnOnce(LeaseOptions) -> LeaseOptions) -> Self {
        self.options = change(self.options);
        self
    }
}

impl<DB: Backend, T: Send + 'static, E: Send + 'static> Job<'static, DB, T, E> {
    /// The same job, whose run first awaits this.
    pub fn after(self, first: impl Future<Output = ()> + Send + 'static) -> Self {
        let Self { path, lease, options, work, body } = self;
        let body = job(lease.0, move |ctx| {
            Box::pin(async move {
                first.await;
                body(ctx).await
            })
        });
        Self { path, options, work, ..body }
    }
}

impl<DB: Backend, T: Send, E: fmt::Display + Send> FencedJob for Job<'_, DB, T, E> {
    type Db = DB;
    type Lease = Named;
    type Output = T;
    type Error = E;

    fn name(&self) -> &'static str {
        self.path
    }

    fn lease(&self) -> Named {
        self.lease.clone()
    }

    fn options(&self) -> LeaseOptions {
        self.options
    }

    fn work(&self) -> Work {
        self.work.clone()
    }

    async fn run(self, ctx: &FenceCtx<DB, Named>, _: Start) -> Result<T, E> {
        (self.body)(ctx).await
    }
}

/// `once` work that records the result `IBAN`, and fails at the cursor 4711 of `<b>lines`.
pub fn half_done<DB: Backend>(lease: &str) -> Job<'static, DB, (), anyhow::Error> {
    let job = job(lease, |ctx| {
        Box::pin(async {
            ctx.step("debit", async |_| anyhow::Ok("IBAN".to_owned())).await?;
            let lines = ctx.batches("<b>lines", 0, async |_, after: i64| {
                anyhow::ensure!(after == 0, "closed");
                Ok(Some(4711))
            });
            lines.await.map(drop)
        })
    });
    job.work(Work::once("pay"))
}
