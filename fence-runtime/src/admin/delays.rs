//! Refuses the retry of a period that waits for its job's `delay`.

use super::{Admin, Selector, actions::rejected};
use crate::{
    admin::sql::{health::Clock, retire},
    base::{
        error::Error,
        model::{delay, lease::LeaseName},
    },
    work::plan::{
        amend::{Amendment, amend},
        snapshot::Target,
    },
};

impl<DB> Admin<DB> {
    /// Fails with the start time if the selector of a retry has the lease and the key of such a
    /// period.
    pub(super) async fn refuse_early_retry(
        &self,
        clock: &Clock,
        selector: &Selector,
    ) -> Result<(), Error> {
        let filter = &selector.0;
        let may_wait = clock.has_delays && filter.named_key().is_some();
        let Some(name) = filter.names.lease.as_ref().filter(|_| may_wait) else { return Ok(()) };
        let lease = LeaseName::new(name.clone())?;
        let schedules = retire::schedules(&self.tables, clock, std::slice::from_ref(name));
        for schedule in self.read(schedules).await? {
            let job = filter.job.as_ref().unwrap_or(&schedule.job);
            let snapshot = self.snapshot(Target::new(&lease, job, None)).await?;
            // If no replica has run since a period ended, that period has no row yet.
            let unstored = amend(&snapshot, job, &Amendment::Assign).changes.work;
            for row in snapshot.own_work().chain(unstored.iter().map(|(_, row)| row)) {
                if let Some(time) = snapshot.waits_until(row)
                    && !selector.parts(row).is_empty()
                    && selector.names_one_period(row)
                {
                    let why = format!("{} {}", row.work_key, delay::refusal(time, row.is_open()));
                    return Err(rejected(&lease, why));
                }
            }
        }
        Ok(())
    }
}
