//! Stops the retries of work that is about to be dismissed under another name of its job.
//!
//! This commits before the dismissal. In between, the work is still listed and keeps its steps.

use std::collections::BTreeSet;

use super::{Admin, Selector, dismiss::schedule_key};
use crate::{
    backend::{
        Backend,
        admin::{health::Clock, other_names, steps, unfinished::UnfinishedRow},
        transitions::Change,
    },
    error::Error,
    plan::{
        amend::{Amended, Amendment, amend},
        tried_keys,
    },
};

impl<DB: Backend> Admin<DB> {
    /// Returns whether any job still retried the selected work of these rows. A job that has
    /// started it since it was read is not stopped, so the caller must read again.
    pub(super) async fn stop_other_names(
        &self,
        clock: &Clock,
        rows: &[UnfinishedRow],
        selector: &Selector,
    ) -> Result<bool, Error> {
        let mut items = self.read(other_names::retried_items(&self.tables, clock, rows)).await?;
        items.retain(|[lease, job, unit, _]| {
            of_others(rows, lease, job).any(|row| row.position[2] == *unit)
        });
        let schedules = self.without_periods(rows, selector).await?;
        if items.is_empty() && schedules.is_empty() {
            return Ok(false);
        }
        let failed = "nothing was dismissed, but its retries may have stopped; repeat this";
        self.execute(failed, other_names::stop(&items, &schedules)).await?;
        Ok(true)
    }

    /// Changes each schedule that still tries a selected period of another job.
    async fn without_periods(
        &self,
        rows: &[UnfinishedRow],
        selector: &Selector,
    ) -> Result<Vec<Change>, Error> {
        let periods = rows.iter().filter(|row| row.owed.is_some());
        let leases = BTreeSet::from_iter(periods.map(|row| row.position[0].clone()));
        if leases.is_empty() {
            return Ok(Vec::new());
        }
        let live = self.read(steps::live_schedules(&self.tables, &Vec::from_iter(leases))).await?;
        let live = live.iter().filter(|[lease, job]| of_others(rows, lease, job).next().is_some());
        let keys = live.map(|[lease, job]| schedule_key(lease, job)).collect::<Result<_, _>>()?;
        let mut changes = Vec::new();
        for (of, snapshot) in self.snapshots(keys).await? {
            let owed = of_others(rows, of.lease.as_str(), &of.job).flat_map(|row| &row.owed);
            let selected = Vec::from_iter(owed.flat_map(|it| selector.parts(it)));
            let running = snapshot.state.as_ref().filter(|_| snapshot.is_running());
            let running = running.and_then(|state| state.work_key.as_ref());
            let tried = tried_keys(&snapshot).map_err(|it| it.of_lease(&of.lease))?;
            let idle = tried.iter().filter(|(key, _)| Some(key) != running);
            let found = idle.filter_map(|(key, _)| selected.iter().find_map(|it| it.with_key(key)));
            let found = Vec::from_iter(found.map(|period| (period.clone(), vec![period])));
            if !found.is_empty()
                && let Amended::Update(update) = amend(&snapshot, &Amendment::Dismiss(found))?
            {
                changes.push(Change::new(of, &snapshot, *update));
            }
        }
        Ok(changes)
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
