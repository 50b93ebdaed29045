//! Requests another run of unfinished work.

use std::{collections::BTreeMap, ops::RangeInclusive};

use tracing::info;

use super::{
    Admin, HistoryOutcome, MAX_PAGE_SIZE, Obstacle, Selector,
    actions::{BATCH, TARGET},
};
use crate::{
    backend::{
        Backend,
        admin::{
            actions::Action,
            retries::{self, Retry},
        },
    },
    error::Error,
    model::lease::LeaseName,
};

const NOT_CONFIRMED: &str = "not all retries were confirmed; it is safe to repeat this";

/// The result of [`Admin::retry`], in units of work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Retried {
    /// Those for which this call has stored a request.
    pub requested: u64,
    /// Those that already had one, or were done meanwhile.
    pub already_pending: u64,
    /// Those that no scheduler runs now. Unless it is `Once` or `Retired`, their request waits.
    pub obstacles: BTreeMap<Obstacle, u64>,
}

/// The result of [`Admin::pending_retries`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct PendingRetries {
    /// The retries that have neither succeeded nor been given up.
    pub total: u64,
    /// Those of them that have an [`Obstacle`].
    pub blocked: u64,
    /// Those that are running, or wait for the backoff after a failed attempt.
    pub active: u64,
}

impl<DB: Backend> Admin<DB> {
    /// Requests another run of the selected [unfinished work](crate::manual::unfinished), with its
    /// original periods. Work that is done by then does not run, so it is safe to repeat this, to
    /// cancel it, and to call it twice at once. The work of a renamed job runs under its new name,
    /// once the old one is retired.
    ///
    /// It returns once the requests are stored; the schedulers carry them out. Each gets the job's
    /// `max_attempts`, or else three. `once` work gets them if a scheduler still has it in its
    /// list, and is unlisted while it is tried. `progress` is called with the number of units so
    /// far.
    pub async fn retry(
        &self,
        selector: &Selector,
        reason: &str,
        mut progress: impl FnMut(u64) + Send,
    ) -> Result<Retried, Error> {
        let clock = &self.prepare_selected(selector, "a retry", reason).await?;
        let (mut retried, mut batch, mut after) = (Retried::default(), Vec::new(), None);
        // A scheduler splits a range while this reads on, and its parts must not count twice.
        let mut ranges: (Vec<String>, Vec<RangeInclusive<i64>>) = Default::default();
        loop {
            let mut once = Vec::new();
            for row in self.rows_after(clock, selector, &mut after, MAX_PAGE_SIZE).await? {
                if ranges.0 != row.position[..2] {
                    ranges = (row.position[..2].to_vec(), Vec::new());
                }
                let Some(owed) = &row.owed else {
                    retried.count(row.obstacle, 1);
                    if row.obstacle != Some(Obstacle::Once) {
                        let [lease, job, _] = row.position.clone();
                        let action =
                            self.action(&LeaseName::new(lease)?, HistoryOutcome::Retry, reason);
                        let (job, work_key) = (Some(job), Some(row.key.clone()));
                        once.push((row, Action { job, work_key, ..action }));
                    }
                    continue;
                };
                if ranges.1.iter().any(|range| range.contains(&owed.span.first)) {
                    continue;
                }
                ranges.1.extend((owed.count > 1).then_some(owed.span.first..=owed.span.last));
                let ([lease, ..], job) = (row.position, row.heir);
                let lease = LeaseName::new(lease)?;
                for part in selector.parts(owed) {
                    retried.count(row.obstacle, part.count.unsigned_abs());
                    let is_stored = row.obstacle != Some(Obstacle::Retired);
                    for (key, times) in part.occurrences().take_while(move |_| is_stored) {
                        let action = self.action(&lease, HistoryOutcome::Retry, reason);
                        let (job, work_key) = (Some(job.clone()), Some(key));
                        let action = Action { job, work_key, ..action };
                        batch.push(Retry { action, times, is_in_range: owed.count > 1 });
                        if batch.len() == BATCH {
                            self.store_retries(clock.now, &mut batch, &mut retried).await?;
                            progress(retried.requested + retried.already_pending);
                        }
                    }
                }
            }
            for work in once.chunks(BATCH) {
                let stored = self.execute(NOT_CONFIRMED, retries::store_once(&self.tables, work));
                retried.add(work.len(), &stored.await?);
                progress(retried.requested + retried.already_pending);
            }
            if after.is_none() {
                break;
            }
        }
        self.store_retries(clock.now, &mut batch, &mut retried).await?;
        progress(retried.requested + retried.already_pending);
        let (job, count) = (selector.0.job.as_deref(), retried.requested);
        info!(target: TARGET, job, count, reason, "retries requested");
        Ok(retried)
    }

    async fn store_retries(
        &self,
        now: i64,
        batch: &mut Vec<Retry>,
        retried: &mut Retried,
    ) -> Result<(), Error> {
        if !batch.is_empty() {
            let stored = self.execute(NOT_CONFIRMED, retries::store(&self.tables, now, batch));
            retried.add(batch.len(), &stored.await?);
            batch.clear();
        }
        Ok(())
    }

    /// Counts the selected retries that no scheduler has finished. When none is left,
    /// [`unfinished`](Self::unfinished) lists those that have failed again.
    pub async fn pending_retries(&self, selector: &Selector) -> Result<PendingRetries, Error> {
        selector.check()?;
        let clock = &self.require_schedules("a retry").await?;
        let mut counts = self.read(retries::pending(&self.tables, clock, &selector.0)).await?;
        counts.extend(self.read(retries::pending_once(&self.tables, clock, &selector.0)).await?);
        let [total, blocked, active] = [0, 1, 2].map(|at| counts.iter().map(|it| it[at]).sum());
        Ok(PendingRetries { total, blocked, active })
    }
}

impl Retried {
    fn add(&mut self, units: usize, stored: &[u64]) {
        let new: u64 = stored.iter().sum();
        self.requested += new;
        self.already_pending += (units as u64).saturating_sub(new);
    }

    fn count(&mut self, obstacle: Option<Obstacle>, units: u64) {
        obstacle.into_iter().for_each(|it| *self.obstacles.entry(it).or_insert(0) += units);
    }
}
