//! The other names that a job has had. They identify it once its schedule no longer does.

use std::sync::Arc;

use super::{checkpoint::Checkpoint, draft::Draft, twins::Twin};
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
    pub(super) fn add_aliases(&mut self, other: &Twin) {
        let latest = Alias::new(&other.job, &other.schedule);
        for alias in other.checkpoint.aliases.iter().cloned().chain([latest]) {
            self.aliases.retain(|known| *known != alias);
            self.aliases.push(alias);
        }
        self.aliases.drain(..self.aliases.len().saturating_sub(ALIASES_KEPT));
    }

    pub(super) fn remove_aliases(&mut self, jobs: &[Arc<str>]) {
        self.aliases.retain(|alias| jobs.iter().all(|job| alias.job != hex(job)));
    }

    pub(super) fn has_had(&self, job: &str) -> bool {
        self.aliases.iter().any(|alias| alias.job == hex(job))
    }

    /// Whether either job has continued the other. `own` is this one.
    pub(super) fn is_alias(&self, own: &Alias, other: &Twin) -> bool {
        other.checkpoint.aliases.contains(own)
            || self.aliases.contains(&Alias::new(&other.job, &other.schedule))
    }
}

impl Draft<'_> {
    /// A tenant that was away during a rename and an edit returns with a name and a schedule that
    /// its lease has never had. Only the aliases on other leases show that it is the same job.
    pub(super) fn possible_names(&self, schedule: &Schedule) -> Vec<Arc<str>> {
        let is_blank = self.is_new() || (self.is_retired && self.checkpoint.spans.is_empty());
        let others = is_blank.then(|| self.other_jobs()).into_iter().flatten();
        let retired = others.filter(|it| it.is_retired && it.schedule != schedule.text());
        retired.map(|it| it.job).collect()
    }
}
