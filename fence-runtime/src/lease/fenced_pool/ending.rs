//! How a run ends its fenced pool, in the order of the steps.
//!
//! Each step does nothing for a job without the option. The steps only keep writes from being lost
//! or late: the guarantee depends on the next run's drain. Their timeouts are short, because a
//! correct job may hold a connection until it ends, and must not miss its `max_runtime` or delay a
//! shutdown for that. If a run has several pools, each step treats them as one.

use std::{
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, select},
};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{
    RETURN_POLL_INTERVAL, TARGET,
    drain::{Drain, Drained},
    run::read_loss,
    slot::{PoolSlot, RunPools},
    tasks::{Tasks, await_tasks},
};
use crate::{
    base::{
        limits::{DISCONNECT_TIMEOUT, FIRST_RETRY_DELAY, jittered},
        model::lease::OnLost,
    },
    lease::{
        run_state::{JobEnd, Report, Verdict, loss::Loss},
        state::{
            active_run::Run,
            shared::{Advice, FenceState},
        },
    },
};

/// How long the pool stays open after a loss if the job is not dropped, as when it blocks its
/// thread.
const DROP_TIMEOUT: Duration = Duration::from_secs(1);
/// The wait of a completion. It holds a transaction, and its COMMIT gives the tasks more time.
const AT_COMPLETION: Wait =
    Wait { for_tasks: Duration::from_micros(250), timeout: Duration::from_millis(20) };
/// The wait after the job has returned.
const AT_RETURN: Wait =
    Wait { for_tasks: Duration::from_millis(1), timeout: Duration::from_millis(250) };
/// How long a run retries the read of its lease after the job's `Ok`.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);
/// The pool is closed before the run drains it, so the server needs only a moment.
const DRAIN_GRACE_PERIOD: Duration = Duration::from_millis(100);
/// Together with the close, this fits into the 5 s that a shutdown waits after its grace period.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A wait for the connections that are in use.
struct Wait {
    /// Lets a task that the job has just spawned take its connection. Every run with a pool pays
    /// this, and tokio rounds it up by about a millisecond.
    for_tasks: Duration,
    timeout: Duration,
}

/// Step 1, while the job runs: closes the pool once the lease is lost or the work is completed.
///
/// A closed pool fails without yielding, so a loop that ignores its errors could never be dropped.
/// After a loss, the pool therefore stays open until the job is dropped, unless the job continues.
pub(super) fn close_at_lease_end(pool: &Weak<RunPools>) {
    let Some(pool) = pool.upgrade() else { return };
    let RunPools { shared, run, .. } = &*pool;
    if run.lease.is_released() || run.lease.settings.on_lost == OnLost::Signal {
        return pool.close();
    }
    let pool = Arc::downgrade(&pool);
    let close_later = async move {
        sleep(DROP_TIMEOUT).await;
        if let Some(pool) = pool.upgrade() {
            pool.close();
        }
    };
    shared.keeper.spawn(close_later.boxed());
}

/// Step 2, if the job completes its work: follows the closure, and precedes the close of step 1.
pub(crate) fn before_completion(pool: &RunPools) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        await_returns(pool, AT_COMPLETION).await;
    })
}

/// Step 3, when the job has ended: waits for its tasks, closes the pool, and waits until its
/// sessions are gone.
pub(crate) fn close(slot: &PoolSlot, end: JobEnd) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let Some(pool) = slot.get() else { return };
        let RunPools { shared, run, .. } = &**pool;
        let keeps_writes = matches!(end, JobEnd::Ok | JobEnd::Err) && run.lease.loss().is_none();
        if keeps_writes {
            let timeout = AT_RETURN.timeout.min(time_left(run) / 2);
            await_returns(pool, Wait { timeout, ..AT_RETURN }).await;
        }
        let tasks = if keeps_writes && end == JobEnd::Ok && !run.lease.is_released() {
            await_tasks(pool, time_left(run) / 2).await
        } else {
            Tasks::NotAwaited
        };
        pool.close();
        let timer = shared.keeper.timer();
        timer.timeout(DISCONNECT_TIMEOUT.min(time_left(run) / 2), pool.closed()).await;
        // A drain needs the lease, which the record of a success releases.
        if tasks == Tasks::Left && !pool.has_handles() && run.lease.loss().is_none() {
            end_sessions(shared, run, DRAIN_TIMEOUT.min(time_left(run) / 2)).await;
        }

        let may_lose_writes = keeps_writes && tasks == Tasks::NotAwaited && pool.is_in_use();
        if may_lose_writes && shared.warns_of(Advice::AwaitTasks, &run.info.job) {
            warn!(
                target: TARGET, lease = %run.id.name, job = &*run.info.job,
                "the job has returned, but a connection of its fenced pool is still in use, and \
                 its writes may be lost. Await the job's tasks, and read the whole result of \
                 each write"
            );
        }
    })
}

/// Step 4, before a success is recorded: checks that the run still holds its lease.
///
/// A revocation ends the pool's sessions before a renewal notices it, and an expiry rejects new
/// ones. A helper may have ignored those errors.
pub(crate) async fn confirm_lease(shared: &FenceState, run: &Run) {
    if !run.lease.settings.fenced_pool || run.lease.is_released() {
        return;
    }
    // Nothing interrupts the first read, so that a job can succeed during a shutdown.
    let mut loss = read_loss(shared, run).await;
    let timer = shared.keeper.timer();
    // A short outage must not fail the run, because its retry would repeat every write.
    let retries = async {
        while matches!(loss, Some(Loss::Unconfirmed(_))) {
            timer.sleep(jittered(FIRST_RETRY_DELAY)).await;
            loss = read_loss(shared, run).await;
        }
    };
    let interruption = async {
        select(pin!(run.state.lost()), pin!(shared.stopping.over())).await;
    };
    timer.timeout(CONFIRM_TIMEOUT, select(retries.boxed(), pin!(interruption))).await;
    if let Some(loss) = loss {
        run.lease.lose(loss);
    }
}

/// Step 5, between the verdict and the release: ends the sessions of a run that has not succeeded.
///
/// A server continues a statement after its client has gone, and the next run may be hours away.
/// No retry follows a completion, so the statements of such a run are left to finish.
pub(crate) fn drain_own<'a>(
    shared: &'a FenceState,
    run: &'a Run,
    slot: &'a PoolSlot,
    verdict: &'a Verdict,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        if !slot.may_have_sessions()
            || verdict.report == Report::Succeeded
            || run.lease.is_released()
        {
            return;
        }
        end_sessions(shared, run, DRAIN_TIMEOUT).await;
    })
}

async fn end_sessions(shared: &FenceState, run: &Run, timeout: Duration) {
    let drain = Drain {
        connections: &shared.connections,
        tables: &shared.tables,
        timer: shared.keeper.timer(),
        lease: &run.id.name,
        owner: run.id.owner.to_string(),
        grace_period: DRAIN_GRACE_PERIOD,
        whose: "this run's",
        failed: "the run could not end the sessions of its fenced pool",
    };
    if let Ok(Drained::Stuck(error)) | Err(error) = drain.run_within(timeout).await {
        warn!(
            target: TARGET, lease = %run.id.name, job = &*run.info.job, %error,
            "statements of the run's fenced pool may still commit, until the next run or `revoke`"
        );
    }
}

/// sqlx returns a connection in a task, which reads the rest of the last result. If the pool is
/// closed before that task starts, it closes the socket, and the server rolls the statement back.
async fn await_returns(pool: &RunPools, wait: Wait) {
    let timer = pool.shared.keeper.timer();
    if !pool.is_closed() {
        timer.sleep(wait.for_tasks).await;
    }
    let all_returned = async {
        while pool.is_in_use() {
            timer.sleep(RETURN_POLL_INTERVAL).await;
        }
    };
    timer.timeout(wait.timeout, all_returned).await;
}

/// No wait may make a job exceed its `max_runtime`, which a completion has lifted.
fn time_left(run: &Run) -> Duration {
    let end = run.lease.runtime_deadline().filter(|_| !run.lease.is_released());
    end.map_or(Duration::MAX, |end| end.saturating_duration_since(Instant::now()))
}
