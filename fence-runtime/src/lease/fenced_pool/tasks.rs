//! The wait for a job's background tasks, which may still write through its pool after its end.

use std::time::Duration;

use tracing::warn;

use super::{
    TARGET,
    drain::{Drain, Drained},
    slot::RunPools,
};

/// How long a run keeps its lease and its pool for those tasks.
const TIMEOUT: Duration = Duration::from_secs(5);
/// sqlx returns a connection in a task, which reads the rest of the last result. That task gets
/// this long after a shutdown's grace period, so that a job without other tasks can still succeed.
const RETURN_TIMEOUT: Duration = Duration::from_millis(250);
/// sqlx also reports a pool as closed while it drops it, and a dropped pool needs no query.
const QUERY_DELAY: Duration = Duration::from_millis(20);

/// What has ended the wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitEnd {
    /// Nothing can write through the pool any more.
    Unused,
    Loss,
    Timeout,
    Shutdown,
}

/// Keeps the pool open while the job or a task has a clone or a connection of it.
pub(super) async fn await_tasks(pools: &RunPools) -> WaitEnd {
    let RunPools { shared, run, .. } = pools;
    let timer = shared.keeper.timer();
    let shutdown = async {
        shared.stopping.over().await;
        timer.sleep(RETURN_TIMEOUT).await;
    };
    let end = tokio::select! {
        biased;
        () = run.state.lost() => return WaitEnd::Loss,
        () = pools.dropped() => return WaitEnd::Unused,
        true = is_closed_and_disconnected(pools) => return WaitEnd::Unused,
        () = shutdown => WaitEnd::Shutdown,
        () = timer.sleep(TIMEOUT) => WaitEnd::Timeout,
    };
    let who = if run.lease.is_released() {
        "the work is done, but the job or a task"
    } else {
        "the job has returned, but a task or value"
    };
    warn!(
        target: TARGET, lease = %run.id.name, job = &*run.info.job,
        "{who} still has its fenced pool, whose later writes are lost. Await the job's tasks, or \
         close the pool sooner"
    );
    end
}

/// The clones of a pool that the job has closed cannot write, but its open connections can. Only
/// the server knows of those, because `close` of sqlx 0.9.1 can reset the pool's size too early.
async fn is_closed_and_disconnected(pools: &RunPools) -> bool {
    pools.closed_or_dropped().await;
    pools.shared.keeper.timer().sleep(QUERY_DELAY).await;
    let ends_no_session = Drain::of_run(&pools.shared, &pools.run, Duration::MAX);
    matches!(ends_no_session.run_within(TIMEOUT).await, Ok(Drained::Empty))
}
