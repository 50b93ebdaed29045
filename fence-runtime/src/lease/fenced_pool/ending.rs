//! How a run ends its fenced pool, in the order of the steps.
//!
//! Each step does nothing for a job without the option. The steps only keep writes from being lost
//! or late: the guarantee depends on the next run's drain. If a run has several pools, each step
//! treats them as one.

use std::{
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, select},
};
use tokio::time::sleep;
use tracing::{Instrument, warn};

use super::{
    TARGET,
    drain::{Drain, Drained},
    run::read_loss,
    slot::{PoolSlot, RunPools},
    tasks::{WaitEnd, await_tasks},
};
use crate::{
    base::{
        limits::{DISCONNECT_TIMEOUT, FIRST_RETRY_DELAY, jittered},
        model::lease::OnLost,
    },
    lease::{
        run_state::{JobEnd, Report, Stage, Verdict, loss::Loss},
        state::{
            active_run::{Pools, Run},
            shared::{CountedRun, FenceState},
            ticket::Ticket,
        },
    },
};

/// How long the pool stays open after a loss if the job is not dropped, as when it blocks its
/// thread.
const DROP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a run retries the read of its lease after the job's `Ok`.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);
/// The pool is closed before the run drains it, so the server needs only a moment.
const DRAIN_GRACE_PERIOD: Duration = Duration::from_millis(100);
/// Together with the close, this fits into the 5 s that a shutdown waits after its grace period.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Step 1, while the job runs: closes the pool once the lease is lost.
///
/// A closed pool fails without yielding, so a loop that ignores its errors could never be dropped.
/// The pool therefore stays open until the job is dropped, unless the job continues.
pub(super) fn close_after_loss(pools: &Weak<RunPools>) {
    let Some(pools) = pools.upgrade() else { return };
    let RunPools { shared, run, .. } = &*pools;
    if run.lease.settings.on_lost == OnLost::Signal {
        return pools.close();
    }
    let pools = Arc::downgrade(&pools);
    let close_later = async move {
        sleep(DROP_TIMEOUT).await;
        if let Some(pools) = pools.upgrade() {
            pools.close();
        }
    };
    shared.keeper.spawn(close_later.boxed());
}

impl Pools for RunPools {
    fn fence(&self) -> Arc<FenceState> {
        self.shared.clone()
    }

    fn release_after_tasks(self: Arc<Self>, release: BoxFuture<'static, ()>) {
        release_after_tasks(self, release);
    }
}

/// Step 2, if the job completes its work: waits for its tasks, closes the pool, and then runs the
/// lease's `release`. This has its own task, because the job continues meanwhile.
fn release_after_tasks(pools: Arc<RunPools>, release: BoxFuture<'static, ()>) {
    // The run waits for the ticket, and the keeper renews the lease until it is dropped.
    let ticket = Ticket::new(&pools.run, Stage::Settling);
    // A shutdown waits for the release even if the caller drops the run.
    let counted = CountedRun::new(pools.shared.clone());
    let span = pools.shared.telemetry.fence_span();
    let releasing = async move {
        close_after_tasks(&pools).await;
        release.await;
        drop((ticket, counted));
    };
    tokio::spawn(releasing.instrument(span).boxed());
}

/// Step 3, when the job has ended: waits for its tasks and closes the pool, unless step 2 has.
/// Returns the end that the verdict must use, because the tasks' writes are part of the work.
pub(crate) fn close(slot: &PoolSlot, end: JobEnd) -> BoxFuture<'_, JobEnd> {
    Box::pin(async move {
        let Some(pools) = slot.get() else { return end };
        let RunPools { shared, run, .. } = &**pools;
        run.lease.lift_max_runtime();
        // After a loss or a shutdown's grace period, the tasks must stop with their job.
        if end == JobEnd::Dropped && !run.lease.is_released() {
            disconnect(pools).await;
            return end;
        }
        let is_cut_short = close_after_tasks(pools).await == WaitEnd::Shutdown;
        if is_cut_short && end == JobEnd::Ok && !run.lease.is_released() {
            shared.stopping.note_dropped(&run.lease);
            return JobEnd::Dropped;
        }
        end
    })
}

/// A run waits only once. A second call gets the result of the first.
async fn close_after_tasks(pools: &RunPools) -> WaitEnd {
    let wait_and_close = async {
        let end = await_tasks(pools).await;
        disconnect(pools).await;
        // A drain needs the lease, which the record of a success releases.
        if matches!(end, WaitEnd::Timeout | WaitEnd::Shutdown) && !pools.has_handles() {
            end_sessions(&pools.shared, &pools.run).await;
        }
        end
    };
    *pools.wait_end.get_or_init(|| wait_and_close).await
}

async fn disconnect(pools: &RunPools) {
    pools.close();
    pools.shared.keeper.timer().timeout(DISCONNECT_TIMEOUT, pools.disconnected()).await;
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
        end_sessions(shared, run).await;
    })
}

async fn end_sessions(shared: &FenceState, run: &Run) {
    let drain = Drain::of_run(shared, run, DRAIN_GRACE_PERIOD);
    if let Ok(Drained::Stuck(error)) | Err(error) = drain.run_within(DRAIN_TIMEOUT).await {
        warn!(
            target: TARGET, lease = %run.id.name, job = &*run.info.job, %error,
            "statements of the run's fenced pool may still commit, until the next run or `revoke`"
        );
    }
}
