//! A run with `fenced_pool = true` that hands its pool and its ATTACH to the test, and then waits.

use std::marker::PhantomData;

use fence_runtime::{Backend, Error, Fence, FenceCtx, OnLost, RunError, Work};
use sqlx::Pool;
use tokio::{sync::oneshot, task::JoinHandle};

use crate::{
    jobs::{Body, job},
    owner::Named,
    parked::HOUR,
    servers::TestDb,
    stepper::{Answer, Refused, within},
};

/// The run's job continues after a loss, and no renewal notices one within a test.
pub struct PoolOwner<DB: Backend, P = Pool<DB>> {
    /// The result of `ctx.attach_sql()`.
    pub attach: String,
    pool: Option<P>,
    database: PhantomData<DB>,
    end: oneshot::Sender<()>,
    run: JoinHandle<Result<(), RunError<Error>>>,
}

impl<DB: Backend> PoolOwner<DB> {
    /// Acquires the lease and drains it. The run opens no session.
    ///
    /// # Errors
    /// Why the job's body did not start.
    pub async fn start(fence: &Fence<DB>, lease: &str) -> Result<Self, RunError<Error>> {
        Self::start_with(fence, lease, Work::unnamed(), false).await
    }

    /// The same for a run that calls `ctx.fenced_pool()`.
    ///
    /// # Errors
    /// Why the job's body did not start, or the error of that call.
    pub async fn with_pool(fence: &Fence<DB>, lease: &str) -> Result<Self, RunError<Error>> {
        Self::start_with(fence, lease, Work::unnamed(), true).await
    }

    /// Either of the two, for a unit of work.
    ///
    /// # Errors
    /// As for [`with_pool`](Self::with_pool).
    pub async fn start_with(
        fence: &Fence<DB>,
        lease: &str,
        work: Work,
        opens_pool: bool,
    ) -> Result<Self, RunError<Error>> {
        Self::opening(fence, lease, work, move |ctx| {
            Box::pin(
                async move { Ok(if opens_pool { Some(ctx.fenced_pool().await?) } else { None }) },
            )
        })
        .await
    }
}

impl<DB: Backend, P: Clone + Send + 'static> PoolOwner<DB, P> {
    /// A run that gets its pool from `open`.
    ///
    /// # Errors
    /// Why the job's body did not start, or the error of `open`.
    pub async fn opening<F>(
        fence: &Fence<DB>,
        lease: &str,
        work: Work,
        open: F,
    ) -> Result<Self, RunError<Error>>
    where
        F: for<'c> FnOnce(&'c FenceCtx<DB, Named>) -> Body<'c, Option<P>, Error> + Send + 'static,
    {
        let (started, running) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let owner = job(lease, move |ctx| {
            Box::pin(async move {
                let pool = open(ctx).await?;
                _ = started.send((ctx.attach_sql()?, pool));
                _ = ended.await;
                Ok(())
            })
        });
        let owner = owner.fenced_pool().ttl(HOUR).on_lost(OnLost::Signal).work(work);
        let run = tokio::spawn(fence.run(owner));
        match within("the job starts", running).await {
            Ok((attach, pool)) => Ok(Self { attach, pool, database: PhantomData, end, run }),
            Err(_) => Err(within("the run ends", run).await.unwrap().unwrap_err()),
        }
    }

    /// The pool of a run that has opened one.
    pub fn pool(&self) -> P {
        self.pool.clone().expect("the run has opened its pool")
    }

    /// Lets the job return `Ok`.
    ///
    /// # Errors
    /// Those of [`Fence::run`].
    pub async fn end(self) -> Result<(), RunError<Error>> {
        // The run would wait for this clone.
        drop(self.pool);
        drop(self.end);
        within("the run ends", self.run).await.unwrap()
    }

    /// Drops the run's future.
    pub async fn abort(self) {
        self.run.abort();
        _ = self.run.await;
    }
}

impl<DB: Backend, P> std::fmt::Debug for PoolOwner<DB, P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PoolOwner").finish_non_exhaustive()
    }
}

/// Runs SQL through a pool, as an existing helper would.
///
/// # Errors
/// The error of the acquire or of the statement.
pub async fn through<D: TestDb>(pool: &Pool<D::Db>, sql: impl AsRef<str>) -> Answer {
    let failed =
        |error: sqlx::Error| Refused { code: "acquire".into(), message: error.to_string() };
    D::run(&mut *pool.acquire().await.map_err(failed)?, sql.as_ref()).await
}
