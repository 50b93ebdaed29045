//! A run with `fenced_pool = true` that hands its pool and its ATTACH to the test, and then waits.

use fence_runtime::{Backend, Error, Fence, OnLost, RunError, Work};
use sqlx::Pool;
use tokio::{sync::oneshot, task::JoinHandle};

use crate::{
    jobs::job,
    parked::HOUR,
    servers::TestDb,
    stepper::{Answer, Refused, within},
};

/// The run's job continues after a loss, and no renewal notices one within a test.
pub struct PoolOwner<DB: Backend> {
    /// The result of `ctx.attach_sql()`.
    pub attach: String,
    pool: Option<Pool<DB>>,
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
        let (started, running) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let owner = job(lease, move |ctx| {
            Box::pin(async move {
                let pool = if opens_pool { Some(ctx.fenced_pool().await?) } else { None };
                _ = started.send((ctx.attach_sql()?, pool));
                _ = ended.await;
                Ok(())
            })
        });
        let owner = owner.fenced_pool().ttl(HOUR).on_lost(OnLost::Signal).work(work);
        let run = tokio::spawn(fence.run(owner));
        match within("the job starts", running).await {
            Ok((attach, pool)) => Ok(Self { attach, pool, end, run }),
            Err(_) => Err(within("the run ends", run).await.unwrap().unwrap_err()),
        }
    }

    /// The pool of a run that has opened one.
    pub fn pool(&self) -> Pool<DB> {
        self.pool.clone().expect("the run has opened its pool")
    }

    /// Lets the job return `Ok`.
    ///
    /// # Errors
    /// Those of [`Fence::run`].
    pub async fn end(self) -> Result<(), RunError<Error>> {
        drop(self.end);
        within("the run ends", self.run).await.unwrap()
    }

    /// Drops the run's future.
    pub async fn abort(self) {
        self.run.abort();
        _ = self.run.await;
    }
}

impl<DB: Backend> std::fmt::Debug for PoolOwner<DB> {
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
