//! The end of a fence: no run begins any more, and those that go on have some time left.

use std::{fmt, pin::pin, sync::Weak, time::Duration};

use futures_util::future::{BoxFuture, Either, join, join_all, join3, select};
use sqlx::pool::CloseEvent;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::{
    base::{
        limits::DISCONNECT_TIMEOUT,
        model::lease::{FenceToken, LeaseName},
    },
    lease::{keeper::held_lease::HeldLease, state::shared::FenceState},
};

/// How long a shutdown waits after its grace period for the end of the jobs that it drops, and
/// after the end of the last job for the release of its lease.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::shutdown";

/// See [`Fence::shutdown`](crate::Fence::shutdown).
pub(super) fn shut_down(
    shared: &FenceState,
    grace_period: Duration,
) -> BoxFuture<'_, Vec<Unfinished>> {
    Box::pin(async move {
        info!(target: TARGET, grace = ?grace_period, "shutting down");
        shared.stopping.begin(grace_period);
        let given_up = async {
            shared.stopping.over().await;
            sleep(SHUTDOWN_TIMEOUT).await;
        };
        let released = async {
            shared.runs_ended().await;
            shared.keeper.finish();
            timeout(SHUTDOWN_TIMEOUT, shared.keeper.idle()).await.is_ok()
        };
        let running = match select(pin!(released), pin!(given_up)).await {
            Either::Left((true, _)) => Vec::new(),
            _ => {
                warn!(
                    target: TARGET,
                    "shutdown timed out on a running job or a lease query; other replicas may have \
                     to wait until that lease expires"
                );
                shared.keeper.finish();
                shared.keeper.held().await
            }
        };
        let dropped = shared.stopping.dropped();
        let is_gone =
            |lease: &HeldLease| running.iter().all(|other| other.id.owner != lease.id.owner);
        let dropped = dropped.iter().filter(|lease| is_gone(lease));
        let unfinished = dropped.map(|lease| Unfinished::new(lease, false));
        let unfinished = unfinished.chain(running.iter().map(|lease| Unfinished::new(lease, true)));
        let unfinished = unfinished.collect();

        let have_runs_ended = *shared.runs.borrow() == 0;
        let tasks = join(shared.pruning.stop(), shared.connections.shut_down());
        let hooks = shared.hooks();
        let hooks = timeout(DISCONNECT_TIMEOUT, join_all(hooks.iter().map(|hook| hook.idle())));
        let _ = join3(tasks, shared.keeper.disconnect(have_runs_ended), hooks).await;
        unfinished
    })
}

/// Closes the fence's connections once its pool is `closed` and the last run has ended, so that a
/// test's database can be dropped without a shutdown.
pub(super) async fn disconnect_with_pool(fence: Weak<FenceState>, closed: CloseEvent) {
    closed.await;
    let Some(shared) = fence.upgrade() else { return };
    shared.runs_ended().await;
    shared.keeper.finish();
    shared.keeper.idle().await;
    shared.pruning.stop().await;
    shared.connections.close_idle().await;
}

/// A job that did not end within the grace period of a [shutdown](crate::Fence::shutdown).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Unfinished {
    /// Its lease.
    pub lease: LeaseName,
    /// Its fencing token.
    pub fence_token: FenceToken,
    /// Its function.
    pub job: &'static str,
    /// The job could not be cancelled: it blocks its thread, is not polled, or awaits the response
    /// to a commit. Its lease may stay held until it expires.
    pub is_running: bool,
}

impl Unfinished {
    fn new(held: &HeldLease, is_running: bool) -> Self {
        let lease = held.id.name.clone();
        Self { lease, fence_token: held.id.token, job: held.path, is_running }
    }
}

impl fmt::Display for Unfinished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lease, fence_token, job, is_running } = self;
        let lease = lease.as_str();
        write!(f, "lease {lease:?}, fencing token {fence_token}: the job `{job}` did not end ")?;
        f.write_str("within the grace period of the shutdown, and ")?;
        f.write_str(match is_running {
            false => "was dropped",
            true => {
                "still runs, because it blocks its thread, its run is not polled, or its last \
                 commit is pending; other replicas may have to wait until its lease expires"
            }
        })
    }
}
