//! Updates that fence makes after a commit instead of in it.
//!
//! Above READ COMMITTED, PostgreSQL and MariaDB reject an update of a row that has changed since
//! the transaction's snapshot. Renewals change the lease's row, and concurrent steps the work's.
//! And a run with a fenced pool must keep its lease after its completion, for the job's tasks.
//!
//! The record of the step or completion stays in the job's commit, so a crash repeats nothing.

use std::sync::Weak;

use futures_util::{FutureExt, TryFutureExt};
use tokio::time::timeout;
use tracing::warn;

use super::receipts::until_known;
use crate::{
    base::limits::RUN_RELEASE_TIMEOUT,
    db::{Dialect, Identity, Isolation, LeaseAfter, List, Opening, Values, done, leases},
    lease::{
        run_state::Progress,
        state::{active_run::Run, shared::FenceState},
    },
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::tx::guard";

/// Takes the updates out of a commit that must not make them.
pub(super) fn take(
    dialect: Dialect,
    lease: &mut LeaseAfter,
    run: &Run,
    opening: &Opening,
) -> Option<List> {
    let has_snapshot = opening.isolation != Isolation::ReadCommitted && !dialect.has_one_writer();
    let keeps_lease = matches!(lease, LeaseAfter::Released) && run.pools.get().is_some();
    if has_snapshot || keeps_lease { lease.take_updates(&run.id, opening.isolation) } else { None }
}

/// Follows a commit with this `progress`. The release after a completion waits for a fenced pool.
pub(super) async fn write(shared: &FenceState, run: &Run, progress: Progress, updates: List) {
    let pools = run.pools.get().filter(|_| progress == Progress::Completed);
    let Some(pools) = pools.and_then(Weak::upgrade) else {
        return write_now(shared, &run.id, updates).await;
    };
    let (shared, id) = (pools.fence(), run.id.clone());
    pools.release_after_tasks(Box::pin(async move { write_now(&shared, &id, updates).await }));
}

/// Retries through a short outage, so the updates must be safe to repeat.
async fn write_now(shared: &FenceState, id: &Identity, updates: List) {
    let failed = "the run's status could not be updated";
    let write = || {
        let written =
            shared.run_query(failed, (id.clone(), updates.clone()), |link, (id, updates)| {
                Box::pin(leases::write_as_owner(link, id, updates.clone()))
            });
        written.map_ok(Some)
    };
    if until_known(id, write).boxed().await.is_err() {
        warn!(
            target: TARGET, lease = %id.name, token = %id.token,
            "a transaction was committed, but {failed}. If it has completed the work, the lease \
             will expire by itself"
        );
    }
}

/// Follows a completion whose response was lost. If that has committed, this leaves the same rows
/// as a commit at READ COMMITTED. Otherwise the run's release records the unknown outcome.
pub(super) async fn write_if_completed(
    shared: &FenceState,
    run: &Run,
    session: &Values,
    updates: &List,
) {
    let id = &run.id;
    let look_up = || {
        let args = (id.clone(), session.clone());
        shared.run_query("the completion could not be read", args, |link, (id, session)| {
            Box::pin(done::is_proven(link, id, session))
        })
    };
    if let Ok(Ok(true)) = timeout(RUN_RELEASE_TIMEOUT, until_known(id, look_up).boxed()).await {
        write(shared, run, Progress::Completed, updates.clone()).await;
    }
}
