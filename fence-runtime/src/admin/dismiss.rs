//! Closes unfinished work without running it.

use std::collections::BTreeSet;

use tracing::info;

use super::{
    Admin, HistoryOutcome,
    actions::{TARGET, list, rejected, unknown_job},
    occurrences::candidates,
    queries::check_filters,
};
use crate::{
    backend::{
        Backend,
        admin::{
            actions::Action,
            unfinished::{self, UnfinishedRow},
        },
        transitions::Change,
    },
    error::{Error, ErrorKind},
    model::{lease::LeaseName, schedule::Schedule},
    plan::{
        amend::{Amended, Amendment, amend},
        snapshot::StateKey,
    },
    text::quoted,
};

/// How often a change is tried while runs keep changing the job's state.
pub(super) const TRIES: usize = 50;
const NOT_CONFIRMED: &str = "the dismissal was not confirmed; it is safe to repeat";

impl<DB: Backend> Admin<DB> {
    /// Closes [unfinished work](crate::manual::unfinished) of a lease without running it, and
    /// returns the number of units. Its pending requests are deleted; a later `rerun` still works.
    ///
    /// `work_key` is a key or a unique prefix, also of one occurrence in a range. It is an error if
    /// that is not listed. Without it, all unfinished work is dismissed. `job` limits it to a job.
    pub async fn dismiss(
        &self,
        lease: &LeaseName,
        job: Option<&str>,
        work_key: Option<&str>,
        reason: &str,
    ) -> Result<u64, Error> {
        check_filters(job.into_iter().chain(work_key))?;
        let (clock, report) = self.prepare(lease, reason).await?;
        let (rows, total) = self.listed(lease, job, work_key).await?;
        if let Some(job) = job
            && !self.has_job(lease, job).await?
        {
            return Err(unknown_job(lease, job, report.jobs.iter().map(|it| it.job.as_str())));
        }
        let count = match work_key {
            Some(text) => {
                let matches = choose(&rows, text, clock.now).map_err(|it| rejected(lease, it))?;
                for (job, key) in &matches {
                    self.dismiss_job(lease, job, Some(key), reason).await?;
                }
                matches.len() as u64
            }
            None => {
                while let Some(row) = self.listed(lease, job, None).await?.0.first() {
                    self.dismiss_job(lease, &row.position[1], None, reason).await?;
                }
                total
            }
        };
        info!(target: TARGET, %lease, job, work_key, count, reason, "unfinished work dismissed");
        Ok(count)
    }

    async fn dismiss_job(
        &self,
        lease: &LeaseName,
        job: &str,
        key: Option<&str>,
        reason: &str,
    ) -> Result<(), Error> {
        let action = |work_key: Option<&str>| Action {
            job: Some(job.to_owned()),
            work_key: work_key.map(str::to_owned),
            ..self.action(lease, HistoryOutcome::Dismiss, reason)
        };
        let schedule = StateKey::schedule(lease, &job.into());
        let (mut left, mut tries) = (u64::MAX, 0);
        while tries < TRIES {
            // In this order: the rows change only together with the schedule's revision.
            let snapshot = self.snapshot(&schedule).await?;
            let (mut rows, total) = self.listed(lease, Some(job), key).await?;
            rows.retain(|row| key.is_none_or(|key| lists(row, key)));
            if rows.is_empty() {
                return Ok(());
            }
            (tries, left) = (if total < left { 0 } else { tries + 1 }, total);
            for row in rows.iter().filter(|row| row.owed.is_none()) {
                let write = unfinished::dismiss_work(&self.tables, &action(Some(&row.key)), row);
                self.write(NOT_CONFIRMED, lease, write).await?;
            }
            let owed = Vec::from_iter(rows.into_iter().filter_map(|row| row.owed));
            let keys = Vec::from_iter(owed.iter().map(|it| {
                (key.unwrap_or(&it.key).to_owned(), key.unwrap_or(&it.span.last_key).to_owned())
            }));
            let dismissal = Amendment::Dismiss(owed, key.map(str::to_owned));
            if !keys.is_empty()
                && let Amended::Update(update) = amend(&snapshot, &dismissal)?
            {
                let change = Change::new(schedule.clone(), &snapshot, *update);
                let write = unfinished::dismiss_periods(&self.tables, &action(key), &change, &keys);
                self.write(NOT_CONFIRMED, lease, write).await?;
            }
        }
        let message = "the job's state keeps changing, or its `schedule` row is missing: pause the \
                       lease or start the job, then repeat this";
        Err(Error::new(ErrorKind::Database, message).of_lease(lease))
    }
}

fn lists(row: &UnfinishedRow, key: &str) -> bool {
    row.key == key || row.owed.as_ref().is_some_and(|owed| owed.period_of(key).is_some())
}

/// The key that an operator means, with each job that lists it: a renamed job has two names.
fn choose(
    rows: &[UnfinishedRow],
    text: &str,
    now: i64,
) -> Result<BTreeSet<(String, String)>, String> {
    let mut matches = BTreeSet::new();
    for row in rows {
        let span = row.owed.as_ref().map(|owed| &owed.span);
        let range = span.and_then(|it| Some((Schedule::parse(&it.schedule).ok()?, it.first)));
        let keys = range.map(|(schedule, first)| candidates(&schedule, first, text, now));
        let keys = keys.into_iter().flatten().chain([row.key.clone()]);
        // `payout:1` does not mean `payout:12`.
        let keys = keys.filter(|key| key == text || (row.owed.is_some() && key.starts_with(text)));
        matches
            .extend(keys.filter(|key| lists(row, key)).map(|key| (row.position[1].clone(), key)));
    }
    if matches.iter().any(|(_, key)| key == text) {
        matches.retain(|(_, key)| key == text);
    }
    let quoted = quoted(text, 100);
    let keys = BTreeSet::from_iter(matches.iter().map(|(_, key)| key.as_str()));
    if keys.len() > 1 || text.is_empty() {
        let keys = list(keys.into_iter());
        return Err(format!("{quoted} is ambiguous: give a full key, such as {keys}"));
    }
    if keys.is_empty() {
        return Err(format!("{quoted} is not listed as unfinished"));
    }
    Ok(matches)
}
