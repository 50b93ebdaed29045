//! Stops the retries of work that is about to be dismissed under another name of its job.
//!
//! This commits before the dismissal. In between, the work is still listed and keeps its steps.

use std::collections::BTreeSet;

use super::{Admin, Selector, dismiss::schedule_key};
use crate::{
    backend::{
        Backend,
        admin::{
            health::Clock,
            other_names::{self, Item},
            steps,
            unfinished::UnfinishedRow,
        },
        transitions::Change,
    },
    error::Error,
    plan::{
        amend::{Amended, Amendment, amend},
        snapshot::{Snapshot, StateKey},
    },
};

impl<DB: Backend> Admin<DB> {
    /// Returns whether any job still tried the selected work of these rows. The caller must then
    /// read again: a job that has started the work is not stopped.
    pub(super) async fn stop_other_names(
        &self,
        clock: &Clock,
        rows: &[UnfinishedRow],
        selector: &Selector,
    ) -> Result<bool, Error> {
        if rows.is_empty() {
            return Ok(false);
        }
        let mut items = self.read(other_names::retried_items(&self.tables, clock, rows)).await?;
        items.retain(|Item { position: [lease, job, unit], .. }| {
            of_others(rows, lease, job).any(|row| row.position[2] == *unit)
        });
        let (mut is_tried, mut changes) = (!items.is_empty(), Vec::new());
        for (of, snapshot) in self.other_schedules(rows).await? {
            let owed = of_others(rows, of.lease.as_str(), &of.job).flat_map(|row| &row.owed);
            let periods = Amendment::Yield(owed.flat_map(|it| selector.parts(it)).collect());
            // A job with a damaged state runs nothing.
            let amended = amend(&snapshot, &periods).unwrap_or(Amended::Unchanged);
            is_tried |= !matches!(amended, Amended::Unchanged);
            if let Amended::Update(update) = amended {
                changes.push(Change::new(of, &snapshot, *update));
            }
        }
        items.retain(|item| !item.is_running);
        if !(items.is_empty() && changes.is_empty()) {
            let failed = "the work is still listed, but its retries may have stopped; repeat this";
            self.execute(failed, other_names::stop(&items, &changes)).await?;
        }
        Ok(is_tried)
    }

    /// The schedules that share a lease with another job's periods among these rows.
    async fn other_schedules(
        &self,
        rows: &[UnfinishedRow],
    ) -> Result<Vec<(StateKey, Snapshot)>, Error> {
        let periods = rows.iter().filter(|row| row.owed.is_some());
        let leases = BTreeSet::from_iter(periods.map(|row| row.position[0].clone()));
        if leases.is_empty() {
            return Ok(Vec::new());
        }
        let live = self.read(steps::live_schedules(&self.tables, &Vec::from_iter(leases))).await?;
        let live = live.iter().filter(|[lease, job]| of_others(rows, lease, job).next().is_some());
        let keys = live.map(|[lease, job]| schedule_key(lease, job)).collect::<Result<_, _>>()?;
        self.snapshots(keys).await
    }
}

/// The rows of the lease's other jobs.
fn of_others<'a>(
    rows: &'a [UnfinishedRow],
    lease: &str,
    job: &str,
) -> impl Iterator<Item = &'a UnfinishedRow> {
    rows.iter().filter(move |row| row.position[0] == lease && row.position[1] != job)
}
