//! Updates that fence makes after a commit instead of in it.
//!
//! Above READ COMMITTED, PostgreSQL and MariaDB reject an update of a row that has changed since
//! the transaction's snapshot. Renewals change the lease's row, and concurrent steps the work's.
//! The record of the step or completion stays in the job's commit, so a crash repeats nothing.

use futures_util::{FutureExt, TryFutureExt};
use tokio::time::timeout;
use tracing::warn;

use super::receipts::until_known;
use crate::{
    base::limits::RUN_RELEASE_TIMEOUT,
    db::{Dialect, Identity, Isolation, LeaseAfter, List, Opening, Values, done, leases},
    lease::state::shared::FenceState,
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::tx::guard";

/// Takes the updates out of a commit whose isolation level could reject them.
pub(super) fn take(
    dialect: Dialect,
    lease: &mut LeaseAfter,
    id: &Identity,
    opening: &Opening,
) -> Option<List> {
    let has_snapshot = opening.isolation != Isolation::ReadCommitted && !dialect.has_one_writer();
    if has_snapshot { lease.take_updates(id, opening.isolation) } else { None }
}

/// Retries through a short outage, so the updates must be safe to repeat.
pub(super) async fn write(shared: &FenceState, id: &Identity, updates: List) {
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
    id: &Identity,
    session: &Values,
    updates: &List,
) {
    let look_up = || {
        let args = (id.clone(), session.clone());
        shared.run_query("the completion could not be read", args, |link, (id, session)| {
            Box::pin(done::is_proven(link, id, session))
        })
    };
    if let Ok(Ok(true)) = timeout(RUN_RELEASE_TIMEOUT, until_known(id, look_up).boxed()).await {
        write(shared, id, updates.clone()).await;
    }
}
