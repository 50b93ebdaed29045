//! The wait for a job's background tasks, which may still write through its pool after its `Ok`.

use std::time::Duration;

use tracing::warn;

use super::{TARGET, slot::RunPools};

/// How long a run keeps its lease and its pool for those tasks.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(PartialEq, Eq)]
pub(super) enum Tasks {
    NotAwaited,
    Ended,
    /// One of them still has the pool.
    Left,
}

/// Keeps the pool open while a task has a clone of it, but for no longer than `time_left`.
pub(super) async fn await_tasks(pool: &RunPools, time_left: Duration) -> Tasks {
    let RunPools { shared, run, .. } = pool;
    let job = &run.info.job;
    if shared.expired_waits.has_given_up(job) {
        return Tasks::NotAwaited;
    }
    tokio::select! {
        biased;
        () = pool.unused() => {
            shared.expired_waits.reset(job);
            return Tasks::Ended;
        }
        () = run.state.lost() => return Tasks::Left,
        () = shared.stopping.over() => {}
        () = shared.keeper.timer().sleep(TIMEOUT.min(time_left)) => shared.expired_waits.add(job),
    }
    warn!(
        target: TARGET, lease = %run.id.name, job = &**job,
        next_run_waits = !shared.expired_waits.has_given_up(job),
        "the job has returned, but a task or value still has its fenced pool, whose later writes \
         are lost. Await the job's tasks, or close the pool before the job returns"
    );
    Tasks::Left
}
