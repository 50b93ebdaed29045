//! Stops reporting jobs that were removed or renamed.

use tracing::info;

use super::{
    Admin, HistoryOutcome, Selector,
    actions::{BATCH, TARGET, TRIES, unknown_job},
    queries::check_filters,
};
use crate::{
    backend::{
        Backend,
        admin::{
            actions::{self, Action},
            health::Clock,
            requests,
        },
        optional, state,
        transitions::{self, Change},
    },
    error::{Error, ErrorKind},
    model::lease::LeaseName,
    plan::{
        amend::{Amended, Amendment, amend},
        snapshot::StateKey,
    },
};

impl<DB: Backend> Admin<DB> {
    /// Stops reporting a removed or renamed job, or dismisses given-up work. It also deletes the
    /// job's pending requests. `None` means all jobs of the lease.
    ///
    /// This does not stop a job: a replica that still schedules it revives it. If a schedule that
    /// is not required has given-up work and is not overdue, only that work is dismissed, so that
    /// an outage is still reported. A second call retires the schedule.
    ///
    /// Required periods that are due stay [unfinished](Self::unfinished) until you
    /// [`dismiss`](Self::dismiss) them. On a lease with a schedule, so does required `once` work,
    /// unless you name its job. So does all work that has used steps. If a retired job returns to a
    /// scheduler, it does not catch up, unless it has continued under another name.
    pub async fn retire(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        reason: &str,
    ) -> Result<(), Error> {
        check_filters(job)?;
        let (ref clock, report) = self.prepare(lease, reason).await?;
        let jobs = report.jobs.iter().map(|it| it.job.as_str());
        if let Some(job) = job
            && !(clock.has_schedules && self.has_job(lease, job).await?)
        {
            return Err(unknown_job(lease, job, jobs));
        }
        let mut schedules = Vec::new();
        if clock.has_schedules {
            let rows = self.read(requests::schedules(&self.tables, lease)).await?.into_iter();
            schedules.extend(rows.map(|row| row.job).filter(|it| job.is_none_or(|job| job == it)));
        }
        let keeps_required = job.is_none() && !schedules.is_empty();
        self.retire_jobs(clock, lease, job, &schedules, keeps_required, reason).await?;
        info!(target: TARGET, %lease, job, reason, "job retired");
        Ok(())
    }

    /// Retires the selected jobs on all their leases, and returns how many it has retired. Unlike
    /// [`retire`](Self::retire), one call is always enough, and all required work stays listed.
    ///
    /// It commits for each lease, and calls `progress` with the number so far. It is safe to cancel
    /// and to repeat. A selector with a key or a time is an error.
    pub async fn retire_selected(
        &self,
        selector: &Selector,
        reason: &str,
        mut progress: impl FnMut(u64) + Send,
    ) -> Result<u64, Error> {
        if selector.selects_work() {
            let message = "a job is retired as a whole: select it without a key or a time";
            return Err(Error::new(ErrorKind::Config, message));
        }
        self.prepare_selected(selector, "retiring jobs", reason).await?;
        let (mut after, mut count) = (Default::default(), 0);
        loop {
            // A schedule that is not overdue would only have its given-up work dismissed.
            let clock = &Clock { overdue_before: i64::MAX, ..self.clock().await? };
            let page = actions::unretired(&self.tables, clock, &selector.0, &after, BATCH);
            let page = self.read(page).await?;
            let Some(last) = page.last().cloned() else { break };
            for (lease, job) in page {
                let (lease, jobs) = (LeaseName::new(lease)?, [job]);
                self.retire_jobs(clock, &lease, Some(&jobs[0]), &jobs, true, reason).await?;
                count += 1;
                progress(count);
            }
            after = last;
        }
        info!(target: TARGET, job = selector.0.job.as_deref(), count, reason, "jobs retired");
        Ok(count)
    }

    async fn retire_jobs(
        &self,
        clock: &Clock,
        lease: &LeaseName,
        job: Option<&str>,
        schedules: &[String],
        keeps_required: bool,
        reason: &str,
    ) -> Result<(), Error> {
        let action = self.action(lease, HistoryOutcome::Retire, reason);
        let action = Action { job: job.map(str::to_owned), ..action };
        let key = |job: &String| StateKey::schedule(lease, &job.as_str().into());
        // Also before: the statements below overwrite the latest error and the due time.
        for job in schedules {
            self.note_retired(key(job)).await?;
        }
        let statements = actions::retire(&self.tables, clock, &action, keeps_required);
        self.write("retiring was not confirmed", lease, statements).await?;
        for job in schedules {
            self.note_retired(key(job)).await?;
        }
        Ok(())
    }

    async fn note_retired(&self, key: StateKey) -> Result<(), Error> {
        let failed = "retiring was not completed, and open work may not be listed; repeat this";
        for _ in 0..TRIES {
            let mut snapshot = self.snapshot(&key).await?;
            // The job may have done its work under a new name.
            let found =
                self.ask(failed, [key.clone()], |link, key| Box::pin(state::read_lease(link, key)));
            let (completions, others) = found.await?.pop().unwrap_or_default();
            snapshot.completions.extend(completions);
            snapshot.others = others;
            // A damaged state must not prevent its job's retirement.
            let Ok(Amended::Update(update)) = amend(&snapshot, &Amendment::Retire(key.job.clone()))
            else {
                return Ok(());
            };
            let change = Change { has_lease: true, ..Change::new(key.clone(), &snapshot, *update) };
            let saved = self.ask(failed, [change], |link, change| {
                Box::pin(transitions::save(link, change, "", None))
            });
            match saved.await {
                Ok(saved) if saved.is_empty() => {}
                Err(error)
                    if error.as_sqlx().is_some_and(optional::is_unusable::<DB::Protocol>) =>
                {
                    let grant = format!("GRANT INSERT ON {}", self.tables.state());
                    let message =
                        format!("listing the job's unfinished work needs `{grant}`: {error}");
                    return Err(Error::new(ErrorKind::Schema, message).of_lease(&key.lease));
                }
                saved => return saved.map(drop).map_err(|error| error.of_lease(&key.lease)),
            }
        }
        Err(Error::new(ErrorKind::Database, failed).of_lease(&key.lease))
    }
}
