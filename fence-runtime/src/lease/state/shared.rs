//! The state that all handles of a fence share, and its lease queries.

use std::{
    collections::HashSet,
    fmt,
    pin::pin,
    sync::{Arc, Mutex, OnceLock, PoisonError, Weak},
    time::Duration,
};

use futures_util::future::select;
use tokio::{sync::watch, time::timeout};
use tracing::debug;

use crate::{
    base::{
        error::Error,
        limits::PRUNE_TIMEOUT,
        telemetry::{Telemetry, given_up::Hook},
    },
    db::{
        Dialect, Isolation, PRUNE_BATCH_SIZE, Tables,
        connection::{
            connector::Unavailable, pool::Connections, read_only::ReadOnlyPool,
            service_pool::ServicePool, timeout::is_disconnect,
        },
    },
    lease::{
        keeper::Keeper,
        state::{
            active_run::Run,
            lease_query::{Kind, QueryFn, QueryFuture, run_query, run_query_as},
            lease_registry::SeenLeases,
            pruning::Pruning,
            stop_signal::Stopping,
            workers::Workers,
        },
    },
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::shared";

/// The connections, settings and background tasks of one `Fence` and all its clones.
pub(crate) struct FenceState {
    pub(crate) pool: Arc<dyn ServicePool>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) read_only: OnceLock<Box<dyn ReadOnlyPool>>,
    pub(crate) tables: Arc<Tables>,
    pub(crate) keeper: Keeper,
    /// Only on Citus with distributed tables.
    pub(crate) workers: Option<Arc<Workers>>,
    /// The number of active runs, including those that have not acquired their lease yet.
    pub(crate) runs: watch::Sender<usize>,
    pub(crate) stopping: Stopping,
    pub(crate) holder: String,
    pub(crate) telemetry: Telemetry,
    pub(crate) default_ttl: Duration,
    /// The level of fenced transactions that set none, if the builder has chosen one.
    pub(crate) isolation: Option<Isolation>,
    pub(crate) pruning: Pruning,
    pub(crate) seen: SeenLeases,
    #[cfg(feature = "testing")]
    pub(crate) injectors: super::injector::Injectors,
    /// Fenced transactions write receipts, to look up a COMMIT whose response was lost.
    pub(crate) receipts: bool,
    /// The minimum retention of the completion records of `once` work. `None`: for ever.
    pub(crate) done_kept: Option<Duration>,
    /// The retention of the history, if it is on.
    pub(crate) history: Option<Duration>,
    /// The warnings that were logged, each with its job.
    pub(crate) advised: Mutex<HashSet<(Advice, Arc<str>)>>,
    /// The `on_given_up` hooks of the fence's schedulers.
    pub(crate) hooks: Mutex<Vec<Weak<Hook>>>,
}

/// A warning that a fence logs once for each job, however many leases that has.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Advice {
    LateRename,
    Disabled,
    EarlierHolder,
    DoneItems { list: usize },
}

impl FenceState {
    pub(crate) fn dialect(&self) -> Dialect {
        self.tables.dialect
    }

    /// The hooks whose scheduler is running, or that are still being called.
    pub(crate) fn hooks(&self) -> Vec<Arc<Hook>> {
        let mut hooks = self.hooks.lock().unwrap_or_else(PoisonError::into_inner);
        hooks.retain(|hook| hook.strong_count() > 0);
        hooks.iter().filter_map(Weak::upgrade).collect()
    }

    /// True the first time for each job.
    pub(crate) fn warns_of(&self, advice: Advice, job: &Arc<str>) -> bool {
        self.advised.lock().unwrap_or_else(PoisonError::into_inner).insert((advice, job.clone()))
    }

    pub(crate) fn add_hook(&self, hook: &Arc<Hook>) {
        self.hooks.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(hook));
    }

    /// Whether no run can start any more: a shutdown has begun, or the service's pool is closed.
    pub(crate) fn is_closing(&self) -> bool {
        self.stopping.has_begun() || self.pool.is_closed()
    }

    /// Whether a shutdown asks this run to stop. A closed pool stops only continuous jobs.
    pub(crate) fn shuts_down(&self, run: &Run) -> bool {
        if run.info.is_continuous { self.is_closing() } else { self.stopping.has_begun() }
    }

    /// Resolves when a shutdown or a pause asks this run to stop.
    pub(crate) async fn stop_of(&self, run: &Run) {
        let paused = pin!(run.state.paused());
        if run.info.is_continuous {
            select(pin!(self.closing()), paused).await;
        } else {
            select(pin!(self.stopping.begun()), paused).await;
        }
    }

    /// Resolves when [`is_closing`](Self::is_closing) becomes true.
    pub(crate) async fn closing(&self) {
        select(pin!(self.stopping.begun()), self.pool.close_event()).await;
    }

    /// Resolves when no run is active.
    pub(crate) async fn runs_ended(&self) {
        // The sender lives in `self`, so the channel cannot be closed.
        let _ = self.runs.subscribe().wait_for(|runs| *runs == 0).await;
    }

    /// Runs a lease query, and retries it after a lock conflict or a disconnect. If the future is
    /// dropped, the query finishes in the background. `failed` is the start of the error message.
    pub(crate) fn run_query<Args: Send + Sync + 'static, T: Send + 'static>(
        &self,
        failed: &'static str,
        args: Args,
        query_fn: QueryFn<Args, T>,
    ) -> QueryFuture<'_, T> {
        run_query(&self.connections, &self.tables, failed, args, query_fn)
    }

    /// Prunes rows with a query that deletes at most [`PRUNE_BATCH_SIZE`] and returns their number.
    /// A later run deletes what is left after a failure.
    pub(crate) async fn prune<Args>(&self, args: Args, query_fn: QueryFn<Args, u64>)
    where
        Args: Clone + fmt::Debug + Send + Sync + 'static,
    {
        let pruned = async {
            let failed = "old rows could not be deleted";
            while self.run_query(failed, args.clone(), query_fn).await? == PRUNE_BATCH_SIZE {}
            Ok::<_, Error>(())
        };
        if let Ok(Err(error)) = timeout(PRUNE_TIMEOUT, pruned).await {
            debug!(target: TARGET, about = ?args, %error, "pruning failed; a later run retries");
        }
    }

    /// As [`run_query`](Self::run_query), but without a retry after a disconnect. The query may
    /// still reach the server, and the caller must handle that.
    pub(crate) fn run_query_once<Args: Send + Sync + 'static, T: Send + 'static>(
        &self,
        failed: &'static str,
        args: Args,
        query_fn: QueryFn<Args, T>,
    ) -> QueryFuture<'_, T> {
        run_query_as(Kind::Unrepeatable, &self.connections, &self.tables, failed, args, query_fn)
    }
}

/// Counts a run until its lease is handed to the keeper for release.
/// [`Fence::released`](crate::Fence::released) waits for that.
pub(crate) struct CountedRun(Arc<FenceState>);

impl CountedRun {
    pub(crate) fn new(shared: Arc<FenceState>) -> Self {
        shared.runs.send_modify(|runs| *runs += 1);
        Self(shared)
    }
}

impl Drop for CountedRun {
    fn drop(&mut self) {
        self.0.runs.send_modify(|runs| *runs -= 1);
    }
}

pub(crate) fn is_contention(dialect: Dialect, error: &Error) -> bool {
    error.as_sqlx().is_some_and(|it| dialect.is_contention(it))
}

/// The connection has failed, so the query may have run, or may still run.
pub(crate) fn is_lost_response(dialect: Dialect, error: &Error) -> bool {
    error.as_sqlx().is_some_and(|it| is_disconnect(dialect, it))
}

/// A database error, with the fix added if the server's message lacks it.
pub(crate) fn database_error(dialect: Dialect, doing: &str, error: sqlx::Error) -> Error {
    if let Some(cause) = Unavailable::of(&error) {
        return Error::database(format!("{doing}, because {cause}"), sqlx::Error::PoolTimedOut);
    }
    let advice = dialect.advice(&error);
    let advice = advice.map_or_else(String::new, |advice| format!(", because {advice}"));
    Error::database(format!("{doing}{advice}"), error)
}
