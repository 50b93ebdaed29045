//! Opens every connection of a fence, with the pool's current options and `after_connect` hook.

use std::{
    fmt, io,
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Either, select},
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout_at},
};
use tracing::warn;

use super::{
    hooks::Hooked,
    own_task,
    service_pool::{Endpoint, ServicePool},
    timeout::{timeout_error, unpanicked, with_timeout},
};
use crate::{
    base::{
        error::Error,
        limits::{CONNECT_RETRY_DELAY, DISCONNECT_TIMEOUT, LONGEST_GRACE_PERIOD, jittered},
    },
    db::{Conn, Dialect, Pooler, Purpose, SessionState},
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::connection::connector";

/// When a slow attempt to connect is joined by a second one that shows the cause.
const DIAGNOSIS_DELAY: Duration = Duration::from_millis(500);

pub(crate) struct Connector {
    pub(crate) pool: Arc<dyn ServicePool>,
    pub(crate) response_timeout: Duration,
    /// What `build` verifies. `None`: an `Admin` without a fence, which works through any pooler.
    pub(crate) pooler: Option<Pooler>,
    /// Decided by the first renewal connection.
    renewal_runs_hook: OnceLock<bool>,
    /// One extra connection at a time, so that a slow server does not get twice the load.
    diagnosing: Arc<Mutex<()>>,
}

/// Why there is no connection.
#[derive(Debug)]
pub(crate) enum ConnectError {
    Server(sqlx::Error),
    /// The server accepts connections, but `after_connect` panicked or did not succeed in time.
    Hook,
}

impl Connector {
    pub(crate) fn new(pool: Arc<dyn ServicePool>, response_timeout: Duration) -> Self {
        Self {
            pool,
            response_timeout,
            pooler: None,
            renewal_runs_hook: OnceLock::new(),
            diagnosing: Arc::default(),
        }
    }

    pub(crate) fn dialect(&self) -> Dialect {
        self.pool.dialect()
    }

    pub(crate) fn acquire_timeout(&self) -> Duration {
        // Adding `Duration::MAX` to an instant would panic.
        self.pool.acquire_timeout().min(LONGEST_GRACE_PERIOD)
    }

    /// Whether an open connection for lease queries may have another role than a new one would.
    pub(crate) fn may_have_changed_role(&self) -> bool {
        self.pool.is_bypassed() || self.pool.has_new_options()
    }

    /// Runs lease queries in their [own task](own_task), if renewal has shown that `after_connect`
    /// works outside the caller's task. A hook that requires a task-local value does not.
    pub(crate) async fn in_own_task<T: Send + 'static>(
        &self,
        work: BoxFuture<'static, Result<T, Error>>,
    ) -> Result<T, Error> {
        if self.renewal_runs_hook.get() != Some(&true) {
            return work.await;
        }
        own_task::run(work).await?
    }

    /// The state of a new connection for lease queries or renewals.
    pub(crate) fn session(&self, purpose: Purpose) -> Box<dyn SessionState> {
        // `keeper_options` may lead through any pooler.
        let is_unchecked = matches!(purpose, Purpose::Renewal) && self.pool.has_renewal_options();
        let has_sessions = self.pooler.is_some_and(|it| it != Pooler::Transaction);
        self.dialect().own_session(purpose, has_sessions && !is_unchecked)
    }

    /// One attempt to connect.
    pub(crate) async fn connect(
        &self,
        purpose: Purpose,
        timeout: Duration,
    ) -> Result<Box<dyn Hooked>, ConnectError> {
        let deadline = Instant::now() + timeout;
        let endpoint = unpanicked(async { self.pool.endpoint(purpose) }).await?;
        let hooked = pin!(timeout_at(deadline, unpanicked(endpoint.connect())));
        let is_reachable = AtomicBool::new(false);
        let rejected = pin!(self.diagnose(&endpoint, timeout, &is_reachable));
        let connected = match select(hooked, rejected).await {
            Either::Left((connected, _)) => connected,
            // A full server may have rejected it only because the first one got the last slot.
            Either::Right((error, hooked)) => {
                match tokio::time::timeout(CONNECT_RETRY_DELAY, hooked).await {
                    Ok(Ok(connected)) => Ok(connected),
                    _ => return Err(error.into()),
                }
            }
        };
        let mut conn = match connected {
            Ok(Ok(connected)) => connected?,
            Ok(Err(_panicked)) => return Err(ConnectError::Hook),
            Err(_) if is_reachable.load(Relaxed) => return Err(ConnectError::Hook),
            Err(_) => return Err(timeout_error(timeout).into()),
        };
        with_timeout(self.response_timeout, self.prepare(conn.conn(), purpose)).await??;
        Ok(conn)
    }

    /// Behind a pooler in session mode, a new connection can wait in the pooler's queue.
    pub(super) fn may_queue(&self) -> bool {
        self.pooler == Some(Pooler::Session)
    }

    async fn prepare(&self, conn: &mut Conn, purpose: Purpose) -> sqlx::Result<()> {
        // The pooler assigns a server connection at the first query. Without this one, the first
        // renewal would find that the jobs have taken them all.
        if self.may_queue() {
            conn.execute("SELECT 1").await?;
        }
        conn.dialect().prepare(conn, purpose).await
    }

    /// Resolves when a plain connection meets an error that a pool would retry silently. It keeps
    /// trying after a success, because a server can be full again a moment later.
    async fn diagnose(
        &self,
        endpoint: &Arc<dyn Endpoint>,
        timeout: Duration,
        is_reachable: &AtomicBool,
    ) -> sqlx::Error {
        let deadline = Instant::now() + timeout;
        loop {
            sleep(DIAGNOSIS_DELAY.min(timeout / 2)).await;
            let turn = self.diagnosing.clone().lock_owned();
            let endpoint = endpoint.clone();
            let attempt = async move {
                let turn = turn.await;
                let plain = async move {
                    let _turn = turn;
                    endpoint.connect_plain().await?.close().await
                };
                // This task is never cancelled, so that the server never sees half a handshake.
                tokio::spawn(timeout_at(deadline, plain.boxed())).await
            };
            let Ok(attempted) = own_task::run(attempt.boxed()).await else { continue };
            match attempted {
                Ok(Ok(Ok(()))) => is_reachable.store(true, Relaxed),
                Ok(Ok(Err(error))) if is_transient(self.dialect(), &error) => return error,
                _ => {}
            }
        }
    }

    /// One attempt to connect without the hook, as formats 1 and 2 did to place their tables.
    pub(crate) async fn connect_plain(
        &self,
        purpose: Purpose,
        timeout: Duration,
    ) -> Result<Box<Conn>, ConnectError> {
        let connected = with_timeout(timeout, async {
            let mut conn = self.pool.endpoint(purpose).connect_plain().await?;
            self.prepare(&mut *conn, purpose).await.map(|()| conn)
        });
        Ok(connected.await??)
    }

    /// One attempt to connect for renewals. Their SQL names every table in full, so they can do
    /// without a hook that works only for the pool's user or in the service's tasks.
    pub(crate) async fn connect_for_renewal(
        &self,
        timeout: Duration,
    ) -> Result<Box<Conn>, ConnectError> {
        if self.renewal_runs_hook.get() != Some(&false) {
            match self.connect(Purpose::Renewal, timeout).await {
                Ok(conn) => {
                    self.renewal_runs_hook.get_or_init(|| true);
                    return Ok(conn.detach());
                }
                Err(ConnectError::Hook) if self.renewal_runs_hook.set(false).is_ok() => {
                    warn!(
                        target: TARGET,
                        "`after_connect` fails on the renewal connection, which will skip it"
                    );
                }
                Err(error) => return Err(error),
            }
        }
        self.connect_plain(Purpose::Renewal, timeout).await
    }

    /// Retries while the server is starting or full, for the pool's `acquire_timeout`.
    pub(crate) async fn retry<T, F>(
        &self,
        attempt: impl Fn(Duration) -> F,
    ) -> Result<T, ConnectError>
    where
        F: Future<Output = Result<T, ConnectError>>,
    {
        let (started, timeout) = (Instant::now(), self.acquire_timeout());
        loop {
            match attempt(timeout).await {
                Err(ConnectError::Server(error))
                    if is_transient(self.dialect(), &error) && started.elapsed() < timeout =>
                {
                    sleep(jittered(CONNECT_RETRY_DELAY)).await;
                }
                connected => return connected,
            }
        }
    }
}

/// The server is down, starting, or out of connections.
pub(super) fn is_transient(dialect: Dialect, error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(io) => io.kind() == io::ErrorKind::ConnectionRefused,
        sqlx::Error::Database(_) => dialect.is_starting(error) || dialect.is_full(error),
        _ => false,
    }
}

/// Closes a connection so that the server does not count it as aborted.
pub(crate) async fn close(conn: Box<Conn>) {
    // The connection is gone afterwards, whatever the result.
    let _ = with_timeout(DISCONNECT_TIMEOUT, conn.close()).await;
}

impl From<sqlx::Error> for ConnectError {
    fn from(error: sqlx::Error) -> Self {
        Self::Server(error)
    }
}

impl From<ConnectError> for sqlx::Error {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Server(error) => error,
            hook @ ConnectError::Hook => Unavailable(hook.to_string()).into(),
        }
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(error) => write!(f, "connecting failed ({error})"),
            Self::Hook => f.write_str(
                "the pool's `after_connect` hook did not succeed. Its error is in the log, under \
                 the target `sqlx_core`",
            ),
        }
    }
}

/// A [`sqlx::Error::PoolTimedOut`] with its cause, which that variant cannot carry.
#[derive(Debug)]
pub(crate) struct Unavailable(pub(crate) String);

impl Unavailable {
    pub(crate) fn of(error: &sqlx::Error) -> Option<&Self> {
        let sqlx::Error::Io(io) = error else { return None };
        io.get_ref()?.downcast_ref()
    }
}

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unavailable {}

impl From<Unavailable> for sqlx::Error {
    fn from(cause: Unavailable) -> Self {
        Self::Io(io::Error::new(io::ErrorKind::TimedOut, cause))
    }
}
