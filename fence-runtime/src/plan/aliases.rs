//! The other names that a job has had. They identify it once its schedule no longer does.
//!
//! Two unrelated jobs that once shared a schedule have each other as aliases too. So names with
//! different schedules keep sharing their periods only if one has returned after an operator's
//! `retire`, and an alias ends once each name has run a period of its own.

use std::sync::Arc;

use super::{
    Rules,
    checkpoint::{ALIAS, Checkpoint, Status},
    draft::Draft,
    twins::Twin,
};
use crate::model::schedule::Schedule;

const ALIASES_KEPT: usize = 20;

/// A name, and the schedule that it had. A job that has moved on with that name is another job.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Alias {
    /// In hex, which has no wildcards and fits every database encoding.
    pub(super) job: String,
    pub(super) schedule: String,
}

impl Alias {
    pub(super) fn new(job: &str, schedule: &str) -> Self {
        Self { job: hex(job), schedule: schedule.to_owned() }
    }
}

/// Another job of the lease, with another schedule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PossibleName {
    pub(crate) job: Arc<str>,
    /// Asks whether a confirmed rename is rolled back. Otherwise any rename counts.
    pub(crate) needs_rollback: bool,
}

fn hex(job: &str) -> String {
    job.bytes().map(|byte| format!("{byte:02x}")).collect()
}

/// Occurs in the checkpoint of a job that has also had this name.
pub(crate) fn alias_line(job: &str) -> String {
    format!("{ALIAS}{} ", hex(job))
}

/// Occurs in the checkpoint of a job that was rolled back from this name.
pub(crate) fn rollback_line(job: &str) -> String {
    format!("\nrollback {}\n", hex(job))
}

impl Checkpoint {
    fn add_aliases(&mut self, other: &Twin) {
        let latest = Alias::new(&other.job, &other.schedule);
        for alias in other.checkpoint.aliases.iter().cloned().chain([latest]) {
            self.aliases.retain(|known| *known != alias);
            self.aliases.push(alias);
        }
        self.aliases.drain(..self.aliases.len().saturating_sub(ALIASES_KEPT));
    }

    pub(super) fn has_had(&self, job: &str) -> bool {
        self.aliases.iter().any(|alias| alias.job == hex(job))
    }

    /// Whether either job has continued the other. `own` is this one.
    pub(super) fn is_alias(&self, own: &Alias, other: &Twin) -> bool {
        (other.checkpoint.aliases.contains(own) || self.knows(other) || self.shares(own, other))
            && !self.has_parted_from(&other.checkpoint)
    }

    /// Whether either name has taken the job back from the other.
    pub(super) fn shares(&self, own: &Alias, other: &Twin) -> bool {
        self.rollbacks.contains(&hex(&other.job)) || other.checkpoint.rollbacks.contains(&own.job)
    }

    /// Whether this job has had that name and schedule, in any zone.
    fn has_replaced(&self, job: &str, schedule: &Schedule) -> bool {
        let mut aliases = self.aliases.iter().filter(|it| it.job == hex(job));
        aliases.any(|it| Schedule::parse(&it.schedule).is_ok_and(|it| it.has_keys_of(schedule)))
    }

    fn has_parted_from(&self, other: &Self) -> bool {
        self.has_run_without(other) && other.has_run_without(self)
    }

    fn knows(&self, other: &Twin) -> bool {
        self.aliases.contains(&Alias::new(&other.job, &other.schedule))
    }

    /// Whether the other job does not have the period of this one's latest success.
    fn has_run_without(&self, other: &Self) -> bool {
        let done =
            self.entries.iter().rfind(|it| it.status == Status::Done && !it.times.is_empty());
        done.is_some_and(|done| {
            let spans = other.spans.iter();
            !spans
                .filter(|it| it.schedule.is_empty() || it.schedule == done.schedule)
                .any(|it| it.previous < done.times.at && done.times.at <= it.last)
        })
    }
}

impl Draft<'_> {
    /// Stores the names that were found, and drops those that have turned out to be other jobs.
    pub(super) fn update_aliases(
        &mut self,
        names: &[(Twin, Schedule)],
        rules: Rules<'_>,
        schedule: &Schedule,
    ) {
        let was_retired = self.is_former_name();
        for (name, stored) in names {
            let has_same_keys = stored.has_keys_of(schedule);
            let is_rollback = (was_retired
                && name.checkpoint.has_replaced(&rules.policy.job, schedule))
                || self
                    .snapshot
                    .former_names
                    .iter()
                    .any(|it| it.needs_rollback && it.job == name.job);
            if self.is_new() || is_rollback || has_same_keys {
                self.checkpoint.add_aliases(name);
            }
            if is_rollback && !has_same_keys && !self.checkpoint.rollbacks.contains(&hex(&name.job))
            {
                self.checkpoint.rollbacks.push(hex(&name.job));
            }
        }
        let parted = self.other_jobs().filter(|it| self.checkpoint.has_parted_from(&it.checkpoint));
        let jobs = parted.map(|it| hex(&it.job)).chain(rules.neighbours.iter().map(|it| hex(it)));
        let jobs = Vec::from_iter(jobs);
        let parting = self.other_jobs().find(|it| {
            it.checkpoint.has_replaced(&rules.policy.job, schedule)
                && it.checkpoint.has_run_without(&self.checkpoint)
                && !jobs.contains(&hex(&it.job))
                && names.iter().all(|(name, _)| name.job != it.job)
        });
        self.update.parts_from = parting.map(|it| it.job);
        let Checkpoint { aliases, rollbacks, .. } = &mut self.checkpoint;
        aliases.retain(|alias| !jobs.contains(&alias.job));
        rollbacks.retain(|job| aliases.iter().any(|alias| alias.job == *job));
    }

    /// A lease does not show a rename for a tenant that was away or joined later. Once the
    /// schedules differ too, only other leases show that it is the same job.
    pub(super) fn possible_names(
        &self,
        rules: Rules<'_>,
        schedule: &Schedule,
    ) -> Vec<PossibleName> {
        let is_possible = |it: &Twin| match self.is_new() {
            _ if !self.needs_rollback(it) => true,
            true => !it.checkpoint.spans.is_empty(),
            false => it.checkpoint.has_replaced(&rules.policy.job, schedule),
        };
        let others = (self.is_new() || self.is_retired).then(|| self.other_jobs());
        others
            .into_iter()
            .flatten()
            .filter(|it| it.schedule != schedule.text() && !rules.neighbours.contains(&it.job))
            .filter(is_possible)
            .flat_map(|it| {
                let kinds = (!self.needs_rollback(&it)).then_some(false).into_iter().chain([true]);
                kinds
                    .map(move |needs_rollback| PossibleName { job: it.job.clone(), needs_rollback })
            })
            .collect()
    }

    /// A deploy removes a name without its leaving a list, and an operator then retires it.
    pub(super) fn is_former_name(&self) -> bool {
        self.is_retired && self.checkpoint.retired_at.is_some() && self.checkpoint.left_at.is_none()
    }

    /// A rename is enough only for a job without periods, which continues a retired one.
    fn needs_rollback(&self, other: &Twin) -> bool {
        !(other.is_retired && self.checkpoint.spans.is_empty())
    }
}
