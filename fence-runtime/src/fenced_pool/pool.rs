//! A run's pool, from its first session until it is closed.

use std::{
    iter,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::future::{self, BoxFuture, Either, FutureExt, WeakShared, join_all, select};
use sqlx::{
    Pool,
    pool::{PoolConnection, PoolOptions},
};
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

use super::{session::Sessions, supported};
use crate::{
    backend::{
        Backend, hidden_sqlx,
        markers::{self, MarkerSql, Markers},
    },
    connection::{connector::close, timeout::with_timeout},
    error::{Error, ErrorKind},
    limits::DISCONNECT_TIMEOUT,
    state::{
        active_run::Run,
        shared::{Shared, database_error},
    },
};

/// How often the pool takes over the service's connect options, such as a new password.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// How often a closed pool looks for connections that were on their way back to it.
const RETURN_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// An acquire that is already connecting does not notice that its pool is closed, and retries a
/// rejected session until its timeout. With this as its database, its next login fails instead.
const CLOSED: &str = "fence: the job's pool is closed";

/// Where a context keeps its pool.
pub(crate) struct PoolSlot<DB: Backend> {
    /// Empty until the job has asked for the pool, and the pool has passed its check.
    open: OnceLock<Arc<RunPool<DB>>>,
    /// Concurrent first calls share one attempt, so that they open one session between them. Each
    /// of them polls it, so a call that the job has stopped polling blocks no other.
    opening: Mutex<Option<WeakShared<Opening<DB>>>>,
}

type Opening<DB> = BoxFuture<'static, Result<Arc<RunPool<DB>>, Arc<Error>>>;

impl<DB: Backend> PoolSlot<DB> {
    pub(crate) fn new() -> Self {
        Self { open: OnceLock::new(), opening: Mutex::new(None) }
    }

    pub(crate) fn get(&self) -> Option<&Arc<RunPool<DB>>> {
        self.open.get()
    }

    /// Returns the attempt that is under way, or else a new one.
    fn attempt(&self, new: impl FnOnce() -> Opening<DB>) -> future::Shared<Opening<DB>> {
        let mut opening = self.opening.lock().unwrap_or_else(PoisonError::into_inner);
        let current = opening.as_ref().and_then(WeakShared::upgrade);
        let current = current.filter(|attempt| !matches!(attempt.peek(), Some(Err(_))));
        let attempt = current.unwrap_or_else(|| new().shared());
        *opening = attempt.downgrade();
        attempt
    }
}

/// Dropping it closes the pool, although the job's tasks may still have clones of that.
pub(crate) struct RunPool<DB: Backend> {
    pool: Pool<DB>,
    sessions: Arc<Sessions<DB>>,
    /// Passes the idle connections to the task that closes them. `None` once the pool is closed.
    closer: Mutex<Option<oneshot::Sender<Vec<DB::Connection>>>>,
    /// That task drops the receiver when it ends.
    task: watch::Sender<()>,
}

/// See [`FenceCtx::fenced_pool`](crate::FenceCtx::fenced_pool).
pub(crate) async fn get<DB: Backend>(
    shared: &Arc<Shared<DB>>,
    run: &Arc<Run>,
    slot: &PoolSlot<DB>,
) -> Result<Pool<DB>, Error> {
    let sql = admit(shared, run)?;
    if let Some(open) = slot.get() {
        return Ok(open.pool.clone());
    }
    let attempt = slot.attempt(|| open(shared.clone(), run.clone(), sql).boxed());
    let opened = attempt.await;
    check_lease(run)?;
    let new = opened.map_err(|error| Arc::try_unwrap(error).unwrap_or_else(|it| it.duplicate()))?;
    let kept = slot.open.get_or_init(|| new);
    let weak = Arc::downgrade(kept);
    run.state.on_lease_end(Box::new(move || {
        if let Some(pool) = weak.upgrade() {
            pool.close();
        }
    }));
    Ok(kept.pool.clone())
}

/// Builds a pool and checks its hooks. The caller reports a loss, which ends the check.
async fn open<DB: Backend>(
    shared: Arc<Shared<DB>>,
    run: Arc<Run>,
    sql: MarkerSql,
) -> Result<Arc<RunPool<DB>>, Arc<Error>> {
    let new = Arc::new(RunPool::new(&shared, &run, sql));
    if let Either::Right((checked, _)) =
        select(pin!(run.state.lost()), pin!(new.check_hooks())).await
    {
        checked?;
    }
    Ok(new)
}

/// See [`FenceCtx::attach_sql`](crate::FenceCtx::attach_sql).
pub(crate) fn attach_sql<DB: Backend>(shared: &Shared<DB>, run: &Run) -> Result<String, Error> {
    let sql = admit(shared, run)?;
    Ok(markers::attach_sql::<DB::Protocol>(&sql, &shared.tables, &run.id))
}

/// Closes the pool, and waits briefly until its sessions are gone.
pub(crate) async fn close_and_wait<DB: Backend>(pool: &RunPool<DB>) {
    pool.close();
    // The task has the same timeout, but its runtime may not be running.
    let _ = timeout(DISCONNECT_TIMEOUT, pool.task.closed()).await;
}

/// A run that has not drained must not attach a session, because nothing would be fenced.
fn admit<DB: Backend>(shared: &Shared<DB>, run: &Run) -> Result<MarkerSql, Error> {
    if !run.lease.settings.fenced_pool {
        let message = "the job has no fenced pool: give it the option `fenced_pool = true`";
        return Err(run.id.error(ErrorKind::Config, message));
    }
    check_lease(run)?;
    supported(shared)
}

fn check_lease(run: &Run) -> Result<(), Error> {
    if run.lease.is_released() {
        let message = "`ctx.complete` has released the lease, so the job can open no session. Call \
                       `ctx.complete` last";
        return Err(run.id.error(ErrorKind::Completed, message));
    }
    run.lease
        .loss()
        .map_or(Ok(()), |loss| Err(loss.error(&run.id, "; the job can open no session")))
}

impl<DB: Backend> RunPool<DB> {
    fn new(shared: &Arc<Shared<DB>>, run: &Arc<Run>, sql: MarkerSql) -> Self {
        let service = shared.pool.options().clone();
        let size = service.get_max_connections().min(sql.max_sessions);
        let sessions = Arc::new(Sessions {
            shared: shared.clone(),
            run: run.clone(),
            sql,
            is_closed: AtomicBool::new(false),
        });
        let options = sessions.connect_options();
        // Pools of `#[sqlx::test]` share the permits of a parent pool. Leave those to the tests.
        let parent = PoolOptions::new().max_connections(size).idle_timeout(None).max_lifetime(None);
        let opener = sessions.clone();
        let pool = hidden_sqlx::with_parent(service, parent.connect_lazy_with(options.clone()))
            .min_connections(0)
            .max_connections(size)
            .after_connect(move |conn, _| Box::pin(opener.clone().open(conn)))
            .connect_lazy_with(options);

        let (closer, idle) = oneshot::channel();
        let (task, is_running) = watch::channel(());
        let maintained = maintain(pool.clone(), sessions.clone(), idle);
        tokio::spawn(async move {
            maintained.await;
            drop(is_running);
        });
        Self { pool, sessions, closer: Mutex::new(Some(closer)), task }
    }

    /// Passes the first session through `after_release` and `before_acquire`. A hook that releases
    /// the session's locks would silently leave it unfenced.
    async fn check_hooks(&self) -> Result<(), Error> {
        let Sessions { shared, run, sql, .. } = &*self.sessions;
        let response_timeout = shared.connections.connector.response_timeout;
        let checked = async {
            let first = self.pool.acquire().await?;
            with_timeout(response_timeout, hidden_sqlx::return_to_pool(first)).await?;
            let mut conn = self.pool.acquire().await?;
            let found =
                markers::has_marker::<DB::Protocol>(&mut conn, sql, &shared.tables, &run.id.name);
            let has_marker = with_timeout(response_timeout, found).await??;
            // Otherwise the job's first query would open a second session.
            with_timeout(response_timeout, hidden_sqlx::return_to_pool(conn)).await?;
            Ok(has_marker)
        };
        match checked.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(run.id.error(
                ErrorKind::Config,
                "the pool's `after_release` or `before_acquire` hook releases the locks of a \
                 session, as DISCARD ALL and RELEASE_ALL_LOCKS() do, so a successor could not find \
                 it. Build the fence from a pool without that statement",
            )),
            Err(error) => {
                let failed = "the fenced pool could not open a session";
                Err(run.id.named_in(database_error::<DB>(failed, error)))
            }
        }
    }

    /// Makes new acquires fail at once. It does not block, and works on any thread.
    fn close(&self) {
        let closer = self.closer.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(closer) = closer else { return };
        self.sessions.is_closed.store(true, SeqCst);
        // A closed pool hands out nothing, so these are taken first.
        let idle = iter::from_fn(|| self.pool.try_acquire()).map(PoolConnection::detach).collect();
        // The call marks the pool as closed. Its future would wait for every held connection.
        drop(self.pool.close());
        // Without the task, the connections are dropped, which closes their sockets.
        let _ = closer.send(idle);
    }
}

impl<DB: Backend> Drop for RunPool<DB> {
    fn drop(&mut self) {
        self.close();
    }
}

/// Updates the pool's connect options until the pool is closed, and then closes its connections.
async fn maintain<DB: Backend>(
    pool: Pool<DB>,
    sessions: Arc<Sessions<DB>>,
    mut idle: oneshot::Receiver<Vec<DB::Connection>>,
) {
    let idle = loop {
        if let Ok(idle) = timeout(UPDATE_INTERVAL, &mut idle).await {
            break idle.unwrap_or_default();
        }
        // The function of `direct_with` is the user's code. If it panics, the old options stay.
        if let Ok(options) = catch_unwind(AssertUnwindSafe(|| sessions.connect_options())) {
            pool.set_connect_options(options);
        }
    };
    let options = (*pool.connect_options()).clone();
    pool.set_connect_options(DB::Protocol::with_database(options, CLOSED));

    let closed = async {
        join_all(idle.into_iter().map(close)).await;
        // sqlx returns a connection in a task. One that was on its way becomes idle even now.
        while pool.size() as usize > pool.num_idle() {
            sleep(RETURN_POLL_INTERVAL).await;
        }
        pool.close().await;
    };
    // A connection that a task still holds closes when it is dropped, or by the next drain.
    let _ = timeout(DISCONNECT_TIMEOUT, closed).await;
}
