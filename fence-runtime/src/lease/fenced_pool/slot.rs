//! The pools that a run has opened: at most one for each pool of the service.

use std::{
    any::Any,
    collections::HashMap,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use futures_util::future::{self, BoxFuture, Either, FutureExt, WeakShared, select};
use tokio::sync::OnceCell;

use super::{ending::close_after_loss, session::Sessions, supported, tasks::WaitEnd};
use crate::{
    base::error::{Error, ErrorKind},
    db::markers::{self, MarkerSql},
    lease::state::{active_run::Run, shared::FenceState},
};

/// Each pool keeps a session until its run ends, and MySQL has 32 markers for a lease. The limit
/// also stops a job that seals its pool anew for each call.
const MAX_POOLS: usize = 16;

/// A run's pool, of either version of sqlx. Dropping it closes the pool, although the job's tasks
/// may still have clones of that.
pub(super) trait RunPool: Send + Sync {
    /// The `Pool` that the job gets. `None` once the run has given it up.
    fn handle(&self) -> Option<Box<dyn Any>>;

    /// Resolves when the job closes the pool, or drops its last clone. To see the drop, the run
    /// gives up its own handle, after which only a drain can end the pool's sessions.
    fn closed_or_dropped(&self) -> BoxFuture<'_, ()>;

    /// Resolves when no handle, clone or connection of the pool is left.
    fn dropped(&self) -> BoxFuture<'_, ()>;

    /// Makes new acquires fail at once. It does not block, and works on any thread.
    fn close(&self);

    /// Resolves after a [`close`](Self::close), once every connection is closed.
    fn disconnected(&self) -> BoxFuture<'_, ()>;
}

/// Builds a run's pool and checks it.
pub(super) type Opening = BoxFuture<'static, Result<Arc<dyn RunPool>, Error>>;

/// An [`Opening`] that several calls can await.
type Attempt = BoxFuture<'static, Result<Arc<dyn RunPool>, Arc<Error>>>;

/// Identifies the pool of the service from which a run's pool is made.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum SourceId {
    /// The pool from which the fence was built.
    Fence,
    /// The ID of a `Fenced` and its clones.
    #[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
    Sealed(uuid::Uuid),
}

/// Where a context keeps its pools.
#[derive(Default)]
pub(crate) struct PoolSlot {
    /// Empty until the job has asked for a pool.
    pools: OnceLock<Arc<RunPools>>,
    /// The job has asked for a pool or for ATTACH.
    may_have_sessions: AtomicBool,
}

pub(crate) struct RunPools {
    pub(crate) shared: Arc<FenceState>,
    pub(super) run: Arc<Run>,
    entries: Mutex<HashMap<SourceId, Entry>>,
    /// Set once the run has waited for the job's tasks, and has closed the pools.
    pub(super) wait_end: OnceCell<WaitEnd>,
}

enum Entry {
    /// Concurrent first calls share one attempt, so that they open one session between them. Each
    /// of them polls it, so a call that the job has stopped polling blocks no other.
    Opening(WeakShared<Attempt>),
    /// The pool has passed its checks.
    Open(Arc<dyn RunPool>),
}

impl PoolSlot {
    pub(super) fn may_have_sessions(&self) -> bool {
        self.may_have_sessions.load(SeqCst)
    }

    pub(crate) fn get(&self) -> Option<&Arc<RunPools>> {
        self.pools.get()
    }
}

/// Returns the run's pool for this source. The first call gets it from `open`.
pub(super) async fn get_or_open<Pool: 'static>(
    shared: &Arc<FenceState>,
    run: &Arc<Run>,
    slot: &PoolSlot,
    source: SourceId,
    open: impl FnOnce(Sessions) -> Opening,
) -> Result<Pool, Error> {
    let sql = admit(shared, run, slot)?;
    let pools = slot.pools.get_or_init(|| {
        Arc::new(RunPools {
            shared: shared.clone(),
            run: run.clone(),
            entries: Mutex::default(),
            wait_end: OnceCell::new(),
        })
    });
    run.pools.get_or_init(|| Arc::<RunPools>::downgrade(pools));
    let attempt = pools.attempt(source, || open(Sessions::new(shared, run, sql)))?;
    let opened = attempt.await;
    check_lease(run)?;
    let new = opened.map_err(|error| Arc::try_unwrap(error).unwrap_or_else(|it| it.duplicate()))?;
    let kept = pools.keep(source, new);
    let handle = kept.handle().ok_or_else(|| run.id.error(ErrorKind::Lost, "the job has ended"))?;
    Ok(*handle.downcast().expect("a source has one type of pool"))
}

impl RunPools {
    fn entries(&self) -> MutexGuard<'_, HashMap<SourceId, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the source's pool, the attempt that is under way, or else a new attempt.
    fn attempt(
        &self,
        source: SourceId,
        open: impl FnOnce() -> Opening,
    ) -> Result<future::Shared<Attempt>, Error> {
        let mut entries = self.entries();
        entries.retain(|_, entry| entry.attempt().is_some());
        if let Some(current) = entries.get(&source).and_then(Entry::attempt) {
            return Ok(current);
        }
        if entries.len() >= MAX_POOLS {
            let message = format!(
                "a run can have at most {MAX_POOLS} fenced pools. Call `Fenced::new` once for each \
                 pool of the service, and divide more pools among several jobs"
            );
            return Err(self.run.id.error(ErrorKind::Config, message));
        }
        let attempt = until_lost(self.run.clone(), open()).boxed().shared();
        entries.extend(attempt.downgrade().map(|weak| (source, Entry::Opening(weak))));
        Ok(attempt)
    }

    /// Stores a pool that has passed its checks, unless another call has stored one.
    fn keep(self: &Arc<Self>, source: SourceId, new: Arc<dyn RunPool>) -> Arc<dyn RunPool> {
        let mut entries = self.entries();
        if let Some(Entry::Open(kept)) = entries.get(&source) {
            return kept.clone();
        }
        entries.insert(source, Entry::Open(new.clone()));
        // The callback takes this lock, and runs at once if the lease is lost.
        drop(entries);
        let pools = Arc::downgrade(self);
        self.run.state.on_loss(Box::new(move || close_after_loss(&pools)));
        new
    }

    fn open_pools(&self) -> Vec<Arc<dyn RunPool>> {
        let entries = self.entries();
        let open = entries.values().filter_map(|entry| match entry {
            Entry::Open(pool) => Some(pool.clone()),
            Entry::Opening(_) => None,
        });
        open.collect()
    }

    pub(super) async fn closed_or_dropped(&self) {
        for pool in self.open_pools() {
            pool.closed_or_dropped().await;
        }
    }

    pub(super) async fn dropped(&self) {
        for pool in self.open_pools() {
            pool.dropped().await;
        }
    }

    /// Whether the run can still close the sessions of every pool.
    pub(super) fn has_handles(&self) -> bool {
        self.open_pools().iter().all(|pool| pool.handle().is_some())
    }

    pub(super) fn close(&self) {
        for pool in self.open_pools() {
            pool.close();
        }
    }

    pub(super) async fn disconnected(&self) {
        for pool in self.open_pools() {
            pool.disconnected().await;
        }
    }
}

impl Entry {
    /// `None` if the attempt has failed, or if every call that awaited it was dropped.
    fn attempt(&self) -> Option<future::Shared<Attempt>> {
        match self {
            Self::Open(pool) => Some(future::ok(pool.clone()).boxed().shared()),
            Self::Opening(weak) => weak.upgrade().filter(|it| !matches!(it.peek(), Some(Err(_)))),
        }
    }
}

/// A loss ends the checks of a new pool, because sqlx would retry a rejected session.
async fn until_lost(run: Arc<Run>, opening: Opening) -> Result<Arc<dyn RunPool>, Arc<Error>> {
    match select(pin!(run.state.lost()), opening).await {
        Either::Left(_) => Err(run.id.error(ErrorKind::Lost, "the job can open no session").into()),
        Either::Right((opened, _)) => Ok(opened?),
    }
}

/// See [`FenceCtx::attach_sql`](crate::FenceCtx::attach_sql).
pub(crate) fn attach_sql(shared: &FenceState, run: &Run, slot: &PoolSlot) -> Result<String, Error> {
    let sql = admit(shared, run, slot)?;
    Ok(markers::attach_sql(&sql, &shared.tables, &run.id))
}

/// A run that has not drained must not attach a session, because nothing would be fenced.
fn admit(shared: &FenceState, run: &Run, slot: &PoolSlot) -> Result<MarkerSql, Error> {
    if !run.lease.settings.fenced_pool {
        let message = "the job has no fenced pool: give it the option `fenced_pool = true`";
        return Err(run.id.error(ErrorKind::Config, message));
    }
    check_lease(run)?;
    let sql = supported(shared)?;
    slot.may_have_sessions.store(true, SeqCst);
    Ok(sql)
}

fn check_lease(run: &Run) -> Result<(), Error> {
    if run.lease.is_releasing() {
        let message = "the job can get no fenced pool after `ctx.complete`, so call that last";
        return Err(run.id.error(ErrorKind::Completed, message));
    }
    run.lease
        .loss()
        .map_or(Ok(()), |loss| Err(loss.error(&run.id, "; the job can open no session")))
}
