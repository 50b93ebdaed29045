//! A run's pool, from its first session until it is closed.
//!
//! This file is compiled once for each version of sqlx, as a module of `own_sqlx` and of
//! `old_sqlx`. Their names in `use super::{…}` are all that differs.

use std::{
    any::Any,
    iter,
    mem::replace,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering::SeqCst},
    time::Duration,
};

use futures_util::future::{BoxFuture, FutureExt, join_all};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};

use super::{
    hidden_sqlx,
    login::{Conn, Source, close, open_session, parent, resized},
    sqlx::{
        Database, Pool,
        pool::{CloseEvent, PoolConnection},
    },
    to_own_error,
};
use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::DISCONNECT_TIMEOUT,
    },
    db::connection::timeout::with_timeout,
    lease::{
        fenced_pool::{progress::USE_OF_POOL, session::Sessions, slot::RunPool},
        state::shared::database_error,
    },
};

/// How often the pool takes over the service's connect options, such as a new password.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// How soon a closing pool looks again for connections that are on their way back to it.
const RETURN_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// An acquire that is already connecting does not notice that its pool is closed, and retries a
/// rejected session until its timeout. With this as its database, its next login fails instead.
const CLOSED: &str = "fence: the job's pool is closed";

/// The run's only handle of its pool. `None` once it waits for the job's clones to be dropped:
/// sqlx has no weak handle, and does not show how many there are.
type Handle<D> = Arc<Mutex<Option<Pool<D>>>>;

struct OpenPool<S: Source> {
    handle: Handle<S::Db>,
    /// Closing it closes the pool at its next acquire, unless the pool has its full size then.
    /// Nothing else can close the pool once the run has given up its handle.
    parent: Pool<S::Db>,
    sessions: Arc<Sessions>,
    /// Passes the idle connections to the task that closes them. `None` once the pool is closed.
    closer: Mutex<Option<oneshot::Sender<Vec<Conn<S>>>>>,
    /// That task drops the receiver when it ends.
    task: watch::Sender<()>,
    /// The pool's hook owns the receiver, so that is dropped with the pool.
    hook: watch::Sender<()>,
}

/// Builds a pool and checks its hooks.
pub(super) async fn open<S: Source>(
    source: S,
    sessions: Sessions,
) -> Result<Arc<dyn RunPool>, Error> {
    let (new, pool) = OpenPool::new(source, Arc::new(sessions));
    new.check_hooks(&pool).await?;
    Ok(Arc::new(new))
}

impl<S: Source> OpenPool<S> {
    fn new(source: S, sessions: Arc<Sessions>) -> (Self, Pool<S::Db>) {
        let size = source.pool_options().get_max_connections().min(sessions.sql.max_sessions);
        let options = source.connect_options();
        let hook_source = source.clone();
        let hook_sessions = sessions.clone();
        let (hook, in_hook) = watch::channel(());
        let parent = parent::<S>(size, &options);
        let pool = resized(&source, parent.clone())
            .after_connect(move |conn, _| {
                let _owned = &in_hook;
                Box::pin(open_session(hook_source.clone(), hook_sessions.clone(), conn))
            })
            .connect_lazy_with(options);
        let handle = Arc::new(Mutex::new(Some(pool.clone())));

        let (closer, idle) = oneshot::channel();
        let (task, is_running) = watch::channel(());
        let maintained = maintain(source, handle.clone(), sessions.clone(), idle);
        tokio::spawn(async move {
            maintained.await;
            drop(is_running);
        });
        (Self { handle, parent, sessions, closer: Mutex::new(Some(closer)), task, hook }, pool)
    }

    /// Gives up the run's handle, and returns the event of the pool's drop or close. `None`: a
    /// connection is in use, so the run can keep its handle for now.
    fn let_go(&self) -> Option<CloseEvent> {
        let mut closer = lock(&self.closer);
        let mut handle = lock(&self.handle);
        let pool = handle.as_ref().unwrap_or(&self.parent);
        let ended = pool.close_event();
        if !pool.is_closed() && is_in_use(pool) {
            return None;
        }
        // The drop of the pool would abort its idle connections, so they are closed first.
        let idle = iter::from_fn(|| pool.try_acquire()).map(PoolConnection::detach).collect();
        *handle = None;
        if let Some(closer) = closer.take() {
            let _ = closer.send(idle);
        }
        Some(ended)
    }

    /// Passes the first session through `after_release` and `before_acquire`. A hook that releases
    /// the session's locks would silently leave it unfenced.
    async fn check_hooks(&self, pool: &Pool<S::Db>) -> Result<(), Error> {
        let Sessions { shared, run, .. } = &*self.sessions;
        let response_timeout = shared.connections.connector.response_timeout;
        let checked = async {
            let first = pool.acquire().await.map_err(to_own_error)?;
            with_timeout(response_timeout, hidden_sqlx::return_to_pool(first)).await?;
            let mut conn = pool.acquire().await.map_err(to_own_error)?;
            let found = self.sessions.has_marker(S::client(&mut conn));
            let has_marker = with_timeout(response_timeout, found).await??;
            // Otherwise the job's first query would open a second session.
            with_timeout(response_timeout, hidden_sqlx::return_to_pool(conn)).await?;
            Ok(has_marker)
        };
        match checked.await {
            Ok(true) => Ok(()),
            Ok(false) => {
                let message = format!(
                    "the pool's `after_release` or `before_acquire` hook releases the locks of a \
                     session, as DISCARD ALL and RELEASE_ALL_LOCKS() do, so a successor could not \
                     find it. {} a pool without that statement",
                    S::REPLACE
                );
                Err(run.id.error(ErrorKind::Config, message))
            }
            Err(error) => {
                let failed = "the fenced pool could not open a session";
                Err(run.id.named_in(database_error(shared.dialect(), failed, error)))
            }
        }
    }
}

impl<S: Source> RunPool for OpenPool<S> {
    fn handle(&self) -> Option<Box<dyn Any>> {
        lock(&self.handle).clone().map(|pool| Box::new(pool) as Box<dyn Any>)
    }

    fn closed_or_dropped(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            loop {
                match self.let_go() {
                    Some(ended) => return ended.await,
                    None => self.sessions.shared.keeper.timer().sleep(RETURN_POLL_INTERVAL).await,
                }
            }
        })
    }

    fn dropped(&self) -> BoxFuture<'_, ()> {
        self.hook.closed().boxed()
    }

    fn close(&self) {
        self.sessions.is_closed.store(true, SeqCst);
        let mut closer = lock(&self.closer);
        let Some(pool) = lock(&self.handle).clone() else {
            return drop(self.parent.close());
        };
        let Some(closer) = closer.take() else { return };
        // A closed pool hands out nothing, so these are taken first.
        let idle = iter::from_fn(|| pool.try_acquire()).map(PoolConnection::detach).collect();
        // The call marks the pool as closed. Its future would wait for every held connection.
        drop(pool.close());
        // Without the task, the connections are dropped, which closes their sockets.
        let _ = closer.send(idle);
    }

    fn disconnected(&self) -> BoxFuture<'_, ()> {
        self.task.closed().boxed()
    }
}

impl<S: Source> Drop for OpenPool<S> {
    fn drop(&mut self) {
        self.close();
    }
}

/// Updates the pool's connect options until the pool is closed, and then closes its connections.
async fn maintain<S: Source>(
    source: S,
    handle: Handle<S::Db>,
    sessions: Arc<Sessions>,
    mut idle: oneshot::Receiver<Vec<Conn<S>>>,
) {
    let mut size = 0;
    let idle = loop {
        if let Ok(idle) = timeout(UPDATE_INTERVAL, &mut idle).await {
            break idle.unwrap_or_default();
        }
        // The server no longer knows when a closed session was last used.
        let earlier_size = replace(&mut size, lock(&handle).as_ref().map_or(0, Pool::size));
        if size < earlier_size {
            sessions.run.lease.note_progress(USE_OF_POOL);
        }
        // The function of `direct_with` is the user's code. If it panics, the old options stay.
        if let Ok(options) = catch_unwind(AssertUnwindSafe(|| source.connect_options()))
            && let Some(pool) = &*lock(&handle)
        {
            pool.set_connect_options(options);
        }
    };
    let pool = lock(&handle).clone();
    if let Some(pool) = &pool {
        let options = (*pool.connect_options()).clone();
        pool.set_connect_options(S::with_database(options, CLOSED));
    }
    join_all(idle.into_iter().map(close)).await;

    // A connection that a task still holds closes when it is dropped, or by the next drain. One
    // that was on its way back becomes idle even now, and would stay open as long as any clone.
    let Some(pool) = pool else { return };
    let mut delay = RETURN_POLL_INTERVAL;
    while is_in_use(&pool) {
        sessions.shared.keeper.timer().sleep(delay).await;
        delay = (delay * 2).min(UPDATE_INTERVAL);
    }
    let _ = timeout(DISCONNECT_TIMEOUT, pool.close()).await;
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// For a pool with a parent, `close` of sqlx 0.9.1 can set the size to zero while a connection is
/// in use. That connection then wraps the size when it closes.
fn is_in_use<D: Database>(pool: &Pool<D>) -> bool {
    let size = pool.size();
    size as usize > pool.num_idle() && size <= pool.options().get_max_connections()
}
