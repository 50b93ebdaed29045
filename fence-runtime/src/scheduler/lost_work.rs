//! Compares [finished items](super::finished) with the database, and reports lost commits.
//!
//! It plans, writes and starts nothing. A record that is missing may belong to half-restored
//! tables, so only an operator can decide when the work may run again.

use tracing::{debug, error, warn};

use super::{
    TARGET,
    event_loop::{EventLoop, Response},
    finished::{Expected, Losses},
};
use crate::{
    base::error::Error,
    work::sql::finished::{self, Stored},
};

/// In microseconds. It bounds the cost for a scheduler with many lists or frequent reloads.
const SHORTEST_INTERVAL: i64 = 5_000_000;

#[derive(Clone, Copy)]
pub(super) enum LossCheck {
    /// A reload from this local time on starts a check.
    AllowedFrom(i64),
    InFlight,
}

impl EventLoop<'_> {
    pub(super) fn check_for_lost_work(&mut self) {
        let now = self.clock.now().local;
        if !matches!(self.loss_check, LossCheck::AllowedFrom(time) if time <= now) {
            return;
        }
        let expected = self.catalog.finished.next_check();
        if expected.is_empty() {
            return;
        }
        self.loss_check = LossCheck::InFlight;
        let units = expected.iter().map(|it| (it.id.lease.clone(), it.id.once_key.clone()));
        let units = Vec::from_iter(units);
        let shared = self.shared.clone();
        self.queries.push(Box::pin(async move {
            let failed = "finished items could not be checked for lost commits";
            let stored =
                shared.run_query(failed, units, |link, it| Box::pin(finished::read(link, it)));
            Response::CheckedForLoss(expected, stored.await)
        }));
    }

    pub(super) fn checked_for_loss(
        &mut self,
        expected: Vec<Expected>,
        stored: Result<Vec<Stored>, Error>,
    ) {
        self.loss_check = LossCheck::AllowedFrom(self.clock.now().local + SHORTEST_INTERVAL);
        match stored {
            Ok(stored) => {
                let losses = self.catalog.finished.compare(expected, &stored);
                self.report_losses(&losses);
            }
            // The polls report an outage, and a later reload repeats the check.
            Err(error) => debug!(target: TARGET, "{error}"),
        }
    }

    fn report_losses(&self, Losses { set_back, is_new_setback, newly_missing }: &Losses) {
        // Each check counts, so that the alert keeps firing until the repair.
        for id in set_back {
            self.shared.telemetry.token_set_back(&id.name);
        }
        if let Some(id) = set_back.first().filter(|_| *is_new_setback) {
            error!(
                target: TARGET, count = set_back.len(), job = &*id.name, lease = %id.lease,
                work_key = id.once_key.as_deref(),
                "the database has lost commits: the tokens of finished `once` items went back, and \
                 this replica does not run them again. Follow \"Restores and lost commits\" in \
                 `fence_runtime::manual::incidents` to raise the floors and restart every replica"
            );
        }
        if let Some(id) = newly_missing.first() {
            warn!(
                target: TARGET, count = newly_missing.len(), job = &*id.name, lease = %id.lease,
                work_key = id.once_key.as_deref(),
                "completion records are missing before their expiry, so a restart will run these \
                 `once` items again. After a restore or a failover, follow \"Restores and lost \
                 commits\" in `fence_runtime::manual::incidents`"
            );
        }
    }
}
