//! Explains why a lease is healthy although its latest run has not succeeded.

use std::collections::BTreeMap;

use super::{Admin, values::clean};
use crate::{
    admin::sql::closed,
    base::{error::Error, model::run_end::outcome::SUCCEEDED},
    db::LeaseRow,
};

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
        let acquired_at = BTreeMap::from_iter(ended.map(|it| (it.name.clone(), it.acquired_at_us)));
        if acquired_at.is_empty() {
            return Ok(BTreeMap::new());
        }
        let names = Vec::from_iter(acquired_at.keys().cloned());
        let mut closed = self.read(closed::latest(&self.tables, &names)).await?;
        closed.retain(|work| acquired_at.get(&work.lease).is_some_and(|at| *at <= work.closed_at));
        let described = closed.into_iter().map(|work| {
            let how = if work.is_cancelled { "cancelled" } else { "dismissed" };
            (work.lease, clean(format!("{} was {how}", work.work_key)))
        });
        Ok(described.collect())
    }
}
