//! Keeps idle connections, and closes them when they expire.

use std::{
    cmp::Reverse,
    collections::HashSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use futures_util::{FutureExt, future::join_all};
use tokio::{
    runtime::{Handle, Id},
    sync::watch,
    time::Instant,
};

use super::{
    hooks::Hooked,
    io_thread::IoThread,
    logins::{Login, Logins},
    service_pool::ServicePool,
    timeout::with_timeout,
};
use crate::{
    base::{limits::DISCONNECT_TIMEOUT, model::lease::OwnerToken},
    db::{Dialect, SessionState},
};

/// How long an unused connection stays open, unless the pool's or the server's timeout is shorter.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The same for further connections, whose logins the service may need.
const FURTHER_TIMEOUT: Duration = Duration::from_secs(2);
/// An idle connection does not expire by its age before this. With a `max_lifetime` of only a few
/// logins, a job that waits for a further connection would see each one expire before it is used.
const SHORTEST_LIFETIME: Duration = Duration::from_secs(10);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// An open connection, idle or in use.
pub(super) struct Live {
    pub(super) conn: Box<dyn Hooked>,
    pub(super) session: Box<dyn SessionState>,
    pub(super) shown_to_hooks: ShownToHooks,
    pub(super) made: Instant,
    /// The run that used it last, and gets it again if it can.
    pub(super) run: Option<OwnerToken>,
    /// With this, every runtime can use the connection.
    pub(super) io_thread: Option<Arc<IoThread>>,
    /// Counts the open connections of one kind.
    pub(super) _open: Arc<()>,
}

/// How the pool's hooks get a job's session. fence keeps it read-only, and sqlx counts a
/// transaction on it. A hook may reject either. Undoing both takes several round trips, so fence
/// does that only for the successor of a connection that the hooks rejected when they first saw it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ShownToHooks {
    NotYet,
    AsItIs,
    Suspended,
}

impl Live {
    /// The runtime that polls the socket. Only call it where the connection is usable.
    fn runtime(&self) -> Handle {
        self.io_thread.as_ref().map_or_else(Handle::current, |thread| thread.runtime.clone())
    }

    /// Starts `after_release` and its ping in the background, unless they have run.
    pub(super) fn release(&mut self, dialect: Dialect, timeout: Duration) {
        let suspend = match self.shown_to_hooks {
            ShownToHooks::Suspended => dialect.suspend_session(&mut *self.session),
            ShownToHooks::NotYet | ShownToHooks::AsItIs => None,
        };
        let runtime = self.runtime();
        let _inside = runtime.enter();
        self.conn.release(suspend, timeout);
    }

    /// Keeps the I/O thread until the connection is closed.
    pub(super) async fn close(self) {
        self.conn.close().await;
    }
}

pub(super) struct Idle {
    pub(super) live: Live,
    pub(super) since: Instant,
    timeout: Duration,
    /// The runtime that polls the connection's socket.
    runtime: Id,
}

impl Idle {
    /// A runtime of the service may have stopped, so no other one can rely on its sockets.
    fn is_usable_on(&self, runtime: Id) -> bool {
        self.runtime == runtime || self.live.io_thread.is_some()
    }
}

/// The idle connections of one kind.
pub(super) struct IdleList {
    state: Mutex<State>,
    /// Cloned into every open connection of this kind.
    pub(super) open: Arc<()>,
    /// More open connections than this are further ones.
    usual: usize,
    /// Makes the reapers check now. Each has a receiver.
    wake: watch::Sender<()>,
}

struct State {
    /// Oldest first.
    idle: Vec<Idle>,
    /// The runtimes on which a task closes expired connections.
    reapers: HashSet<Id>,
    further_logins: Logins,
}

impl IdleList {
    pub(super) fn new(usual: usize) -> Arc<Self> {
        let further_logins = Logins::default();
        let state = Mutex::new(State { idle: Vec::new(), reapers: HashSet::new(), further_logins });
        Arc::new(Self { state, open: Arc::new(()), usual, wake: watch::Sender::new(()) })
    }

    /// How many connections of this kind there are, idle or in use.
    pub(super) fn count_open(&self) -> usize {
        Arc::strong_count(&self.open) - 1
    }

    pub(super) fn push(self: &Arc<Self>, live: Live, pool: &dyn ServicePool) {
        // After its lifetime, a connection may lead to a server that the database has left.
        let lifetime = pool.max_lifetime().map(|it| it.max(SHORTEST_LIFETIME));
        let life_left = lifetime.map(|it| it.saturating_sub(live.made.elapsed()));
        let timeouts = [pool.idle_timeout(), life_left, live.session.idle_timeout()];
        let timeout = timeouts.into_iter().flatten().fold(IDLE_TIMEOUT, Duration::min);
        let handle = live.runtime();
        let runtime = handle.id();
        let mut state = self.state();
        state.idle.push(Idle { live, since: Instant::now(), timeout, runtime });
        // One for each runtime, because another runtime may no longer be driven.
        if state.reapers.insert(runtime) {
            drop(state);
            handle.spawn(Reaper(Arc::downgrade(self), runtime).run(self.wake.subscribe()).boxed());
        }
    }

    /// Keeps the idle further connections open during the login of another one. They may be lent
    /// to branches that are not polled. If they closed as fast as slow logins replace them, the
    /// request that waits for one more would never be served.
    pub(super) fn begin_further_login(&self, timeout: Duration) -> Login {
        self.state().further_logins.begin(timeout)
    }

    /// The connection that `run` used last, else a released one, else any usable one. If there
    /// is none, at most `spare` connections of other runtimes stay open.
    pub(super) fn pop(&self, run: Option<OwnerToken>, spare: usize) -> Option<Idle> {
        let (here, idle) = (Handle::current().id(), &mut self.state().idle);
        let usable = idle.iter().enumerate().filter(|(_, idle)| idle.is_usable_on(here));
        // Of those whose hooks are still running, the oldest is ready first.
        let rank = |(at, Idle { live, .. }): &(usize, &Idle)| {
            (live.run == run, live.run.is_none(), Reverse(live.conn.is_releasing().then_some(*at)))
        };
        match usable.max_by_key(rank) {
            Some((place, _)) => Some(idle.remove(place)),
            None => {
                idle.drain(..idle.len().saturating_sub(spare));
                None
            }
        }
    }

    /// Whether [`pop`](Self::pop) would return a connection.
    pub(super) fn has_usable(&self) -> bool {
        let here = Handle::current().id();
        self.state().idle.iter().any(|idle| idle.is_usable_on(here))
    }

    /// Makes the connections of a run that has ended the first choice of other runs.
    pub(super) fn disown(&self, run: OwnerToken) {
        for idle in &mut self.state().idle {
            idle.live.run.take_if(|last| *last == run);
        }
    }

    /// Removes up to `most` connections, oldest first.
    pub(super) fn drain(&self, most: usize) -> Vec<Live> {
        let idle = &mut self.state().idle;
        idle.drain(..most.min(idle.len())).map(|idle| idle.live).collect()
    }

    /// Resolves when the reapers have ended, as they do once no connection is idle.
    pub(super) async fn reapers_ended(&self) {
        self.wake.send_replace(());
        self.wake.closed().await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Closes connections so that the server does not count them as aborted.
pub(super) async fn close_all(connections: Vec<Live>) {
    let closing = join_all(connections.into_iter().map(Live::close));
    // They are gone afterwards, whatever the result.
    let _ = with_timeout(DISCONNECT_TIMEOUT, closing).await;
}

/// Closes expired connections until none is idle.
struct Reaper(Weak<IdleList>, Id);

impl Reaper {
    async fn run(mut self, mut wake: watch::Receiver<()>) {
        loop {
            let _ = tokio::time::timeout(IDLE_CHECK_INTERVAL, wake.changed()).await;
            let Some(expired) = self.expired() else { return };
            close_all(expired).await;
        }
    }

    fn expired(&mut self) -> Option<Vec<Live>> {
        let list = self.0.upgrade()?;
        let mut state = list.state();
        if state.idle.is_empty() {
            state.reapers.remove(&self.1);
            self.0 = Weak::new();
            return None;
        }
        // The last idle connection may be the one that reads leave to transactions.
        let further = list.count_open().saturating_sub(list.usual).min(state.idle.len() - 1);
        let further = if state.further_logins.any_in_progress() { 0 } else { further };
        let is_unused = |idle: &mut Idle| idle.since.elapsed() >= FURTHER_TIMEOUT;
        let mut expired = Vec::from_iter(state.idle.extract_if(..further, is_unused));
        expired.extend(state.idle.extract_if(.., |idle| idle.since.elapsed() >= idle.timeout));
        Some(expired.into_iter().map(|idle| idle.live).collect())
    }
}

/// The task's runtime may end before the task does.
impl Drop for Reaper {
    fn drop(&mut self) {
        if let Some(list) = self.0.upgrade() {
            list.state().reapers.remove(&self.1);
        }
    }
}
