//! A copy of the service's pool whose sessions cannot write.
//!
//! Any hook of the service can make a session writable, so fence's statement must follow each one.
//! sqlx can neither chain hooks nor return them. So this pool has fence's hooks, and they run those
//! of the service by swapping the connection into a [`Hooked`] and back.

use std::{
    mem::swap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use sqlx::{Connection, Executor, Pool, pool::PoolOptions};
use tokio::{sync::Mutex, time::timeout};

use super::{connector::close, hooks::Hooked, pool::Connections, timeout::answered};
use crate::backend::{Backend, Driver, Options, Purpose, Sessions};

/// How long a connection waits for its turn to run a hook. The pool then replaces it, so that a
/// query that is no longer polled cannot block the others.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct ReadOnlyPool<DB: Backend> {
    pub(crate) pool: Pool<DB>,
    hooks: Arc<ServiceHooks<DB>>,
}

struct ServiceHooks<DB: Backend> {
    connections: Arc<Connections<DB>>,
    before_acquire: HookRunner<DB>,
    after_release: HookRunner<DB>,
}

/// Runs one of the service's hooks.
struct HookRunner<DB: Backend> {
    /// The service's options, without the other runner's hook.
    options: PoolOptions<DB>,
    /// Its own connection sends nothing. It only takes the place of the one that runs the hook.
    spare: Mutex<Option<Hooked<DB>>>,
}

impl<DB: Backend> ReadOnlyPool<DB> {
    pub(crate) fn new(connections: &Arc<Connections<DB>>) -> Self {
        let service = || connections.connector.pool.options().clone();
        let runner = |options: PoolOptions<DB>| HookRunner { options, spare: Mutex::default() };
        let hooks = Arc::new(ServiceHooks {
            connections: connections.clone(),
            before_acquire: runner(service().after_release(|_, _| Box::pin(async { Ok(true) }))),
            after_release: runner(service().before_acquire(|_, _| Box::pin(async { Ok(true) }))),
        });
        let on_connect = hooks.clone();
        let on_acquire = hooks.clone();
        let on_release = hooks.clone();
        let pool = service()
            .min_connections(0)
            // `ServiceHooks::run` pings the connection.
            .test_before_acquire(false)
            .after_connect(move |conn, _| Box::pin(on_connect.clone().replace(conn)))
            .before_acquire(move |conn, _| {
                let hooks = on_acquire.clone();
                Box::pin(async move { hooks.run(&hooks.before_acquire, conn).await })
            })
            .after_release(move |conn, _| {
                let hooks = on_release.clone();
                Box::pin(async move { hooks.run(&hooks.after_release, conn).await })
            })
            .connect_lazy_with(hooks.connect_options());
        Self { pool, hooks }
    }

    /// Takes over a changed password or host. sqlx has no hook that runs before it connects.
    pub(crate) fn update_options(&self) {
        // The function of `direct_with` is the user's code. If it panics, the old options stay.
        if let Ok(options) = catch_unwind(AssertUnwindSafe(|| self.hooks.connect_options())) {
            self.pool.set_connect_options(options);
        }
    }

    pub(crate) async fn close_spares(&self) {
        for runner in [&self.hooks.before_acquire, &self.hooks.after_release] {
            if let Some(spare) = runner.spare.try_lock().ok().and_then(|mut spare| spare.take()) {
                close(spare.detach()).await;
            }
        }
    }
}

impl<DB: Backend> ServiceHooks<DB> {
    fn connect_options(&self) -> Options<DB> {
        let settings = self.connections.job_settings();
        self.connections.connector.options(Purpose::ReadOnly(settings))
    }

    /// Replaces a new connection by one that has run the service's `after_connect`.
    async fn replace(self: Arc<Self>, conn: &mut DB::Connection) -> sqlx::Result<()> {
        let service = self.connections.connector.pool.options();
        let mut hooked = Hooked::connect(service, self.connect_options()).await?;
        swap(conn, &mut hooked);
        close(hooked.detach()).await;
        make_read_only::<DB>(conn).await
    }

    /// Returns whether the pool may keep the connection. If not, or if this is cancelled, `conn`
    /// may be the spare, which the pool then closes.
    async fn run(&self, runner: &HookRunner<DB>, conn: &mut DB::Connection) -> sqlx::Result<bool> {
        // This waits for a dropped query or a dead server, which must not delay other connections.
        conn.ping().await?;
        let Ok(mut turn) = timeout(TURN_TIMEOUT, runner.spare.lock()).await else {
            return Ok(false);
        };
        let mut hooked = match turn.take() {
            Some(hooked) => hooked,
            None => {
                let connecting = Hooked::connect(&runner.options, self.connect_options());
                answered(self.connections.connector.acquire_timeout(), connecting).await??
            }
        };
        swap(conn, &mut hooked);
        hooked.release(self.connections.connector.response_timeout);
        if !hooked.acquire(self.connect_options()).await? {
            return Ok(false);
        }
        swap(conn, &mut hooked);
        *turn = Some(hooked);
        drop(turn);
        make_read_only::<DB>(conn).await?;
        Ok(true)
    }
}

async fn make_read_only<DB: Backend>(conn: &mut DB::Connection) -> sqlx::Result<()> {
    DB::Protocol::executor(conn).execute(DB::Protocol::MAKE_READ_ONLY).await.map(drop)
}
