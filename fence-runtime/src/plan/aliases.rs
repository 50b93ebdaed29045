//! The other names that a job has had. They identify it once its schedule no longer does.
//!
//! Two unrelated jobs that once shared a schedule have each other as aliases too. So names with
//! different schedules keep sharing their periods only if one has returned after an operator's
//! `retire`, and an alias ends once each name has run a period of its own.

use std::sync::Arc;

use super::{
    Rules,
    checkpoint::{Checkpoint, Status},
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

fn hex(job: &str) -> String {
    job.bytes().map(|byte| format!("{byte:02x}")).collect()
}

/// Occurs in the checkpoint of a job that has also had this name.
pub(crate) fn alias_line(job: &str) -> String {
    format!("\nalias {} ", hex(job))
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
        (other.checkpoint.aliases.contains(own) || self.knows(other))
            && !self.has_parted_from(&other.checkpoint)
    }

    /// Whether a name that is not retired follows an alias with another schedule: each must have
    /// continued the other, or the alias must have run this one's schedule without it.
    pub(super) fn follows(&self, own: &Alias, other: &Twin) -> bool {
        let mut spans = other.checkpoint.spans.iter().filter(|it| it.schedule == own.schedule);
        other.checkpoint.aliases.contains(own)
            && (self.knows(other) || spans.any(|it| Some(it.last) > self.frontier()))
    }

    pub(super) fn has_parted_from(&self, other: &Self) -> bool {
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
        let own = Alias::new(&rules.policy.job, schedule.text());
        let was_retired = self.is_retired && self.checkpoint.retired_at.is_some();
        for (name, stored) in names {
            let is_rollback = was_retired && name.checkpoint.aliases.contains(&own);
            if self.is_new() || is_rollback || stored.has_keys_of(schedule) {
                self.checkpoint.add_aliases(name);
            }
        }
        let parted = self.other_jobs().filter(|it| self.checkpoint.has_parted_from(&it.checkpoint));
        let jobs = parted.map(|it| hex(&it.job)).chain(rules.neighbours.iter().map(|it| hex(it)));
        let jobs = Vec::from_iter(jobs);
        self.checkpoint.aliases.retain(|alias| !jobs.contains(&alias.job));
    }

    /// A tenant that was away during a rename and an edit returns with a name and a schedule that
    /// its lease has never had. Only the aliases on other leases show that it is the same job.
    pub(super) fn possible_names(&self, schedule: &Schedule) -> Vec<Arc<str>> {
        let is_blank = self.is_new() || (self.is_retired && self.checkpoint.spans.is_empty());
        let others = is_blank.then(|| self.other_jobs()).into_iter().flatten();
        let retired = others.filter(|it| it.is_retired && it.schedule != schedule.text());
        retired.map(|it| it.job).collect()
    }
}
