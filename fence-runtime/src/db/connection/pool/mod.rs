//! Lends the fence's own connections to jobs and lease queries.
//!
//! When the server is out of connections, renewal comes first, then lease queries, then jobs.

mod growth;
mod in_use;
mod rejected;

use std::{
    future::{Future, pending},
    io,
    sync::{
        Arc, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, join},
};

use tokio::{
    runtime::Handle,
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout_at},
};
use tracing::debug;

pub(crate) use self::in_use::Connection;
use self::{
    growth::PoolFor,
    in_use::Admission,
    rejected::{Priority, RejectedQueue},
};
use super::{
    budget::{Access, Budget, Size},
    connector::{ConnectError, Connector, Unavailable, is_transient},
    idle::{Idle, IdleList, Live, ShownToHooks, close_all},
    io_thread::{IoThread, opening_on},
    timeout::{is_disconnect, with_timeout},
};
use crate::{
    base::{
        limits::{CONNECT_RETRY_DELAY, RENEWAL_TIMEOUT, TASK_END_TIMEOUT, jittered},
        model::lease::OwnerToken,
    },
    db::{Conn, Dialect, Pooler, Purpose, SessionSettings, WrongServer},
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::connection::pool";

/// A connection for lease queries is pinged before use if it was idle for longer than this.
const PING_THRESHOLD: Duration = Duration::from_secs(1);
/// When a connection that was idle and does not respond is replaced.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before connecting to a full server again, unless a connection is returned sooner.
const FULL_SERVER_DELAY: Duration = Duration::from_secs(1);
/// How long a new connection may take before it counts as waiting in a pooler's queue.
const QUEUED_THRESHOLD: Duration = Duration::from_millis(500);

/// How many lease queries run at once. Each is short.
pub(crate) const LEASE_CONNECTIONS: usize = 4;
/// How many of them status and history queries may use, so that acquires never wait for those.
const REPORT_CONNECTIONS: usize = 2;

/// Who needs a connection.
#[derive(Clone, Copy)]
pub(crate) enum User {
    /// A fenced transaction or a read of this run.
    Run(OwnerToken, Access),
    LeaseQuery,
}

pub(crate) struct Connections {
    pub(crate) connector: Connector,
    /// The runtime on which the fence was built.
    pub(crate) own_runtime: Handle,
    io_thread: std::sync::Mutex<Option<Arc<IoThread>>>,
    jobs: Kind,
    leases: Kind,
    job_budget: Arc<Budget>,
    lease_permits: Arc<Semaphore>,
    reports: Arc<Semaphore>,
    rejected: RejectedQueue,
    returned: Notify,
    /// The next job connection replaces one that `after_release` closed when it first saw it.
    suspends_next: AtomicBool,
}

/// The connections for one purpose.
struct Kind {
    purpose: Purpose,
    idle: Arc<IdleList>,
}

impl Kind {
    fn new(purpose: Purpose, usual: usize) -> Self {
        Self { purpose, idle: IdleList::new(usual) }
    }

    fn open(&self) -> usize {
        self.idle.count_open()
    }
}

impl User {
    fn priority(self) -> Priority {
        match self {
            Self::Run(..) => Priority::Job,
            Self::LeaseQuery => Priority::LeaseQuery,
        }
    }

    fn run(self) -> Option<OwnerToken> {
        match self {
            Self::Run(run, _) => Some(run),
            Self::LeaseQuery => None,
        }
    }
}

impl Connections {
    pub(crate) fn new(connector: Connector, settings: SessionSettings, jobs: Size) -> Arc<Self> {
        let jobs = if settings.pooler == Pooler::None { jobs } else { jobs.behind_pooler() };
        Arc::new(Self {
            connector,
            own_runtime: Handle::current(),
            io_thread: Default::default(),
            jobs: Kind::new(Purpose::Jobs(settings), jobs.shared),
            leases: Kind::new(Purpose::Leases, LEASE_CONNECTIONS),
            job_budget: Budget::new(jobs, "`fenced_connections`"),
            lease_permits: Arc::new(Semaphore::new(LEASE_CONNECTIONS)),
            reports: Arc::new(Semaphore::new(REPORT_CONNECTIONS)),
            rejected: RejectedQueue::default(),
            returned: Notify::new(),
            suspends_next: AtomicBool::new(false),
        })
    }

    /// How many reads and transactions of jobs are waiting for a connection.
    pub(crate) fn queued_by_jobs(&self) -> usize {
        self.job_budget.queued()
    }

    pub(crate) fn dialect(&self) -> Dialect {
        self.connector.dialect()
    }

    /// The settings of job connections.
    pub(crate) fn job_settings(&self) -> SessionSettings {
        let Purpose::Jobs(settings) = self.jobs.purpose else { return SessionSettings::default() };
        settings
    }

    fn kind(&self, user: User) -> &Kind {
        match user {
            User::Run(..) => &self.jobs,
            User::LeaseQuery => &self.leases,
        }
    }

    /// Permits one status or history query. It waits as long as an earlier one can take.
    pub(crate) async fn report_permit(&self) -> Result<OwnedSemaphorePermit, sqlx::Error> {
        let permit = self.reports.clone().acquire_owned();
        let timeout =
            self.connector.acquire_timeout().saturating_add(self.connector.response_timeout);
        let permit = tokio::time::timeout(timeout, permit).await;
        let busy = |_| Unavailable("earlier status queries have not finished".to_owned());
        permit.map_err(busy)?.map_err(|_| sqlx::Error::PoolClosed)
    }

    /// An idle connection or a new one. Waits for the pool's `acquire_timeout`.
    pub(crate) fn take(self: &Arc<Self>, user: User) -> BoxFuture<'_, sqlx::Result<Connection>> {
        self.reuse_or_connect(user).boxed()
    }

    async fn reuse_or_connect(self: &Arc<Self>, user: User) -> sqlx::Result<Connection> {
        let timeout = self.connector.acquire_timeout();
        let requested = Instant::now();
        let admission = self.admit(user, timeout).await?;
        let deadline = match user {
            // A job may have waited for much longer than the timeout.
            User::Run(..) => Instant::now() + timeout,
            User::LeaseQuery => requested + timeout,
        };
        let priority = user.priority();
        let mut place = None;
        let (live, is_unverified) = loop {
            // After the deadline, one last attempt finds the cause.
            let _ = timeout_at(deadline, self.rejected.give_way(priority, place.as_ref())).await;
            let returned = self.returned.notified();
            if let Some(reused) = self.reuse(user).await {
                break reused;
            }
            // Boxed, because connecting is rare and its future is large.
            let connected = tokio::select! {
                connected = self.connect(user, timeout).boxed() => connected,
                () = self.make_room_in_pooler(user).boxed() => continue,
            };
            let error = match connected {
                Ok(live) => break (live, false),
                Err(ConnectError::Server(error)) => error,
                Err(hook) => return Err(hook.into()),
            };
            if !is_transient(self.dialect(), &error) && !is_timeout(&error) {
                return Err(error);
            }
            if Instant::now() >= deadline {
                return Err(Unavailable(ConnectError::Server(error).to_string()).into());
            }
            if self.dialect().is_full(&error) {
                if place.is_none() {
                    debug!(target: TARGET, %error, "the server is full; waiting for a connection");
                    place = Some(self.rejected.enter(priority));
                    let _ = timeout_at(deadline, self.rejected.give_way(priority, place.as_ref()))
                        .await;
                }
                if !self.make_room(user).await {
                    let _ = tokio::time::timeout(FULL_SERVER_DELAY, returned).await;
                    continue;
                }
            }
            sleep(jittered(CONNECT_RETRY_DELAY)).await;
        };
        let (home, runtime) = (self.clone(), Handle::current());
        Ok(Connection { live: Some(live), is_unverified, user, home, runtime, admission })
    }

    async fn admit(
        self: &Arc<Self>,
        user: User,
        timeout: Duration,
    ) -> Result<Admission, Unavailable> {
        if let User::Run(run, access) = user {
            self.job_budget.set_open(self.jobs.open());
            let pool = PoolFor { pool: self, user };
            let permit = self.job_budget.acquire(run, access, timeout, Some(&pool)).await;
            return permit.map(Admission::Job);
        }
        match tokio::time::timeout(timeout, self.lease_permits.clone().acquire_owned()).await {
            Ok(Ok(permit)) => Ok(Admission::LeaseQuery { _permit: permit }),
            _ => Err(Unavailable(format!(
                "all {LEASE_CONNECTIONS} connections for lease queries stayed in use (if you loop \
                 over a buffered stream of `fence.run`, use `fence.start`)"
            ))),
        }
    }

    fn free_permits(&self, user: User) -> usize {
        match user {
            User::Run(..) => self.job_budget.free(),
            User::LeaseQuery => self.lease_permits.available_permits(),
        }
    }

    /// Closes idle connections that the other kind can spare. False: there were none.
    async fn make_room(&self, user: User) -> bool {
        let spare = match (user, self.kind(user).open()) {
            (User::Run(..), 0) => self.leases.idle.drain(1),
            // A job may send a lease query while it holds a transaction.
            (User::Run(..), _) => self.leases.idle.drain(self.leases.open().saturating_sub(1)),
            (User::LeaseQuery, 0) => self.jobs.idle.drain(1),
            (User::LeaseQuery, _) => Vec::new(),
        };
        let has_room = !spare.is_empty();
        close_all(spare).await;
        has_room
    }

    /// A full pooler queues a new connection where a full server would reject it. This makes room
    /// meanwhile, and resolves when an idle connection can serve instead.
    async fn make_room_in_pooler(&self, user: User) {
        if !self.connector.may_queue() {
            return pending().await;
        }
        loop {
            sleep(QUEUED_THRESHOLD).await;
            if self.kind(user).idle.has_usable() {
                return;
            }
            self.make_room(user).await;
        }
    }

    /// An idle connection, and whether it may have died unnoticed.
    async fn reuse(&self, user: User) -> Option<(Live, bool)> {
        let kind = self.kind(user);
        loop {
            let Idle { mut live, since, .. } =
                kind.idle.pop(user.run(), self.free_permits(user))?;
            // An acquire on a dying connection may arrive although its response is lost, so lease
            // queries ping first. A transaction simply begins again on another connection.
            let pings = user.run().is_none() && since.elapsed() >= PING_THRESHOLD;
            if !pings && user.run().is_none() {
                return Some((live, true));
            }
            let checked = async {
                match kind.purpose {
                    Purpose::Jobs(settings) => self.hand_over(&mut live, settings).await,
                    _ => live.conn.conn().ping().await.map(|()| true),
                }
            };
            match with_timeout(self.silence_timeout(), checked).await.flatten() {
                Ok(true) => return Some((Live { run: user.run(), ..live }, !pings)),
                Ok(false) => close_all(vec![live]).await,
                Err(_) => self.discard_idle(),
            }
        }
    }

    /// Runs the pool's hooks before a transaction or read. False: the connection must be replaced.
    async fn hand_over(
        &self,
        live: &mut Live,
        settings: SessionSettings,
    ) -> Result<bool, sqlx::Error> {
        // A further connection becomes idle without being used, so it may not be released yet.
        live.release(self.dialect(), self.connector.response_timeout);
        // `before_acquire` can have the connection replaced by a new one.
        let acquired = live.conn.acquire(&*self.connector.pool, self.jobs.purpose);
        let is_first = live.shown_to_hooks == ShownToHooks::NotYet;
        if !opening_on(live.io_thread.as_deref(), acquired).await? {
            self.suspends_next.fetch_or(is_first, Relaxed);
            return Ok(false);
        }
        let is_kept =
            self.dialect().resume_session(live.conn.conn(), &mut *live.session, &settings).await?;
        if is_first {
            live.shown_to_hooks =
                if is_kept { ShownToHooks::AsItIs } else { ShownToHooks::Suspended };
        }
        Ok(true)
    }

    async fn connect(&self, user: User, timeout: Duration) -> Result<Live, ConnectError> {
        let kind = self.kind(user);
        let is_elsewhere = Handle::current().id() != self.own_runtime.id();
        let io_thread = is_elsewhere.then(|| IoThread::get(&self.io_thread));
        let io_thread = io_thread.transpose().map_err(sqlx::Error::Io)?;
        let connecting = self.connector.connect(kind.purpose, timeout).boxed();
        let mut conn = opening_on(io_thread.as_deref(), connecting).await?;
        let session = match &kind.purpose {
            Purpose::Jobs(settings) => {
                let started = self.dialect().start_session(conn.conn(), settings);
                with_timeout(self.connector.response_timeout, started).await??
            }
            purpose => self.connector.session(*purpose),
        };
        let suspends = user.run().is_some() && self.suspends_next.swap(false, Relaxed);
        Ok(Live {
            conn,
            session,
            shown_to_hooks: if suspends { ShownToHooks::Suspended } else { ShownToHooks::NotYet },
            made: Instant::now(),
            run: user.run(),
            io_thread,
            _open: kind.idle.open.clone(),
        })
    }

    /// A connection for the renewal thread. If the server is full, the others make room.
    pub(crate) async fn for_renewal(&self) -> Result<Box<Conn>, sqlx::Error> {
        let mut connecting = self.connector.connect_for_renewal(RENEWAL_TIMEOUT).boxed();
        let connected = loop {
            match tokio::time::timeout(QUEUED_THRESHOLD, &mut connecting).await {
                Ok(connected) => break connected,
                Err(_) if self.connector.may_queue() => self.discard_idle(),
                Err(_) => {}
            }
        };
        match connected {
            Err(ConnectError::Server(error)) if self.dialect().is_full(&error) => {}
            connected => return Ok(connected?),
        }
        let _place = self.rejected.enter(Priority::Renewal);
        // Short transactions end during the first delay, the server notices during the second.
        sleep(CONNECT_RETRY_DELAY).await;
        self.discard_idle();
        sleep(CONNECT_RETRY_DELAY).await;
        Ok(self.connector.connect_for_renewal(RENEWAL_TIMEOUT).await?)
    }

    /// Begins a transaction, and once more on a new connection if an idle one turns out to be
    /// unusable: nothing was written yet. An attempt continues when this future is dropped.
    pub(crate) async fn begin<T, W>(
        self: &Arc<Self>,
        run: OwnerToken,
        access: Access,
        attempt: impl Fn(Connection) -> W,
    ) -> Result<T, sqlx::Error>
    where
        T: Send + 'static,
        W: Future<Output = Result<T, sqlx::Error>> + Send + 'static,
    {
        let mut is_retry = false;
        loop {
            let conn = self.take(User::Run(run, access)).await?;
            let may_retry = conn.is_unverified && !is_retry;
            match conn.first_request(&attempt).await {
                Err(error) if may_retry && is_unusable(self.dialect(), &error) => is_retry = true,
                begun => return begun,
            }
        }
    }

    /// Makes the connections of a run that has ended the first choice of other runs.
    pub(crate) fn run_ended(&self, run: OwnerToken) {
        self.jobs.idle.disown(run);
    }

    /// Drops all idle connections: when one is unusable, the others most likely are too.
    pub(crate) fn discard_idle(&self) {
        drop(self.drain_idle());
    }

    /// Closes all idle connections in an orderly way.
    pub(crate) async fn close_idle(&self) {
        close_all(self.drain_idle()).await;
    }

    /// The same, and ends the tasks that watch over idle connections.
    pub(crate) async fn shut_down(&self) {
        let idle = close_all(self.drain_idle());
        let reapers = join(self.jobs.idle.reapers_ended(), self.leases.idle.reapers_ended());
        let _ = join(idle, tokio::time::timeout(TASK_END_TIMEOUT, reapers)).await;
        *self.io_thread.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    fn drain_idle(&self) -> Vec<Live> {
        [&self.jobs, &self.leases].iter().flat_map(|kind| kind.idle.drain(usize::MAX)).collect()
    }

    fn silence_timeout(&self) -> Duration {
        match self.dialect().has_one_writer() {
            // There is no network, and waiting for the file is normal.
            true => self.connector.response_timeout,
            false => self.connector.response_timeout.min(SILENCE_TIMEOUT),
        }
    }

    fn put_back(&self, user: User, mut live: Live) {
        let pool = &*self.connector.pool;
        let is_old = pool.max_lifetime().is_some_and(|most| live.made.elapsed() > most);
        // A lease query can end after the last run, when the idle connections are already closed.
        let is_unneeded = user.run().is_none() && pool.is_closed();
        if is_old || is_unneeded {
            tokio::spawn(close_all(vec![live]).boxed());
            return;
        }
        if user.run().is_some() {
            // As in sqlx, this runs while the job does something else.
            live.release(self.dialect(), self.connector.response_timeout);
        }
        self.kind(user).idle.push(live, pool);
    }
}

fn is_timeout(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(io) if io.kind() == io::ErrorKind::TimedOut)
}

/// The connection is dead, or its server is not the primary.
fn is_unusable(dialect: Dialect, error: &sqlx::Error) -> bool {
    is_disconnect(dialect, error) || dialect.is_read_only(error) || WrongServer::is(error)
}
