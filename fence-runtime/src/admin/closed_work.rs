//! Explains why a lease is healthy although its latest run has not succeeded.

use std::collections::BTreeMap;

use super::{Admin, values::clean};
use crate::{
    admin::sql::closed::{self, ClosedWork},
    base::{error::Error, model::run_end::outcome::SUCCEEDED},
    db::LeaseRow,
};

/// In microseconds. An attempt has the time at which its acquire began, and the lease a later one.
const LONGEST_ACQUIRE: i64 = 1_000_000;

impl<DB> Admin<DB> {
    /// [`LeaseReport::closed_work`](super::LeaseReport::closed_work) by lease, for leases that have
    /// no other work to show.
    pub(super) async fn closed_work(
        &self,
        leases: Vec<&LeaseRow>,
    ) -> Result<BTreeMap<String, String>, Error> {
        let has_not_succeeded = |lease: &&LeaseRow| {
            lease.remaining_us <= 0 && lease.outcome.as_deref().is_some_and(|it| it != SUCCEEDED)
        };
        let ended = leases.into_iter().filter(has_not_succeeded);
        let ended = BTreeMap::from_iter(ended.map(|it| (it.name.clone(), it)));
        if ended.is_empty() {
            return Ok(BTreeMap::new());
        }
        let names = Vec::from_iter(ended.keys().cloned());
        let mut closed = self.read(closed::latest(&self.tables, &names)).await?;
        closed.retain(|work| ended.get(&work.lease).is_some_and(|it| is_of_latest_run(work, it)));
        let described = closed.into_iter().map(|work| {
            let how = if work.is_cancelled { "cancelled" } else { "dismissed" };
            (work.lease, clean(format!("{} was {how}", work.work_key)))
        });
        Ok(described.collect())
    }
}

/// A cancellation clears the lease's owner. Then only the times of the two starts show it.
fn is_of_latest_run(work: &ClosedWork, lease: &LeaseRow) -> bool {
    match &*lease.owner {
        "" => work.started_at >= lease.acquired_at_us - LONGEST_ACQUIRE,
        owner => work.owner.as_deref() == Some(owner),
    }
}
