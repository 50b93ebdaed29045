//! Two jobs that get in each other's way on one lease. Neither kind of conflict stops a job.
//!
//! * **A taken key.** The jobs have different schedule rows, and both give a period the same work
//!   key. Only the first runs it. The other lists its period in a work row of the kind `conflict`.
//! * **Two live names.** The jobs have the same schedule, so they are bound to one row, like the
//!   two names of a renamed job. Each then gets only some of the periods. Unlike a rename, that
//!   lasts, so replicas report their names, and the status compares those reports.

use std::{iter::successors, sync::Arc};

use super::{
    rows::{WorkKind, WorkRow, WorkState},
    rules::Rules,
    snapshot::Snapshot,
};
use crate::base::{
    model::{schedule::Schedule, status_names::UnfinishedCause},
    order::Order,
};

pub(crate) const SHARED_KEY: &str =
    "another job on this lease has the same work key. Give one of them a lease of its own";

/// For how many occurrences a name counts as live after a call of `run` or `run_due`. Two jobs that
/// take turns in changing order each take the row back at least at every second one.
const OCCURRENCES_LIVE: usize = 3;

/// The key of the row that lists a schedule's occurrence whose own key another job has used.
pub(crate) fn conflict_key(work_key: &str, schedule_id: i64) -> String {
    format!("{work_key}/conflict-{schedule_id}")
}

impl WorkRow {
    /// The row that lists this occurrence if another job has its key. It has a key of its own, and
    /// belongs to no schedule, so that no replica of any release runs it.
    pub(super) fn into_conflict(self) -> Self {
        let key = conflict_key(&self.work_key, self.schedule_id.unwrap_or(0));
        Self {
            work_key: key.clone(),
            completion_key: key,
            kind: WorkKind::Conflict,
            schedule_id: None,
            ordinal: None,
            state: WorkState::Unfinished,
            cause: Some(UnfinishedCause::Conflict),
            required: true,
            has_scheduler: false,
            outcome: Some(format!("skipped: {SHARED_KEY}")),
            ..self
        }
    }

    /// The parts of a range, with a conflict in place of each occurrence that has one of these
    /// keys. `None` if it has none of them.
    pub(crate) fn split_off_conflicts<'k>(
        &self,
        keys: impl Iterator<Item = &'k str>,
    ) -> Option<Vec<Self>> {
        let mut taken = Vec::from_iter(keys.filter_map(|key| self.with_key(key)));
        if taken.is_empty() {
            return None;
        }
        taken.order_by_key(|it| it.period_end);
        let mut parts = self.without(&taken);
        parts.extend(taken.into_iter().map(Self::into_conflict));
        Some(parts)
    }
}

/// A report that a job is in use, and that its schedule row has another name too.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sighting {
    pub(crate) lease: String,
    pub(crate) job: Arc<str>,
    pub(crate) other_job: Arc<str>,
    pub(crate) is_required: bool,
    /// Whether the job has `other_job` in its `renamed_from`. `None` if `other_job` reports this.
    pub(crate) is_declared: Option<bool>,
    pub(crate) live_since: i64,
    /// In microseconds: how long the name counts as live without another report.
    pub(crate) lifetime: i64,
}

/// The reports of a plan that finds another name in its row. A job that keeps its row needs none,
/// so a finished rename costs nothing.
pub(super) fn sightings(of: &Snapshot, rules: Rules<'_>, schedule: &Schedule) -> Vec<Sighting> {
    let Some(stored) = of.schedule.as_ref().filter(|row| *row.job != *rules.policy.job) else {
        return Vec::new();
    };
    let end_of_life = |schedule: &Schedule| {
        let coming = successors(schedule.after(of.now), |it| schedule.after(it.at));
        coming.take(OCCURRENCES_LIVE).last().map(|it| it.at)
    };
    let end = end_of_life(schedule).max(stored.parsed().as_ref().and_then(end_of_life));
    let own = Sighting {
        lease: of.lease_name.clone(),
        job: rules.policy.job.clone(),
        other_job: stored.job.as_str().into(),
        is_required: rules.policy.required,
        is_declared: Some(rules.is_own_name(&stored.job)),
        live_since: of.now,
        lifetime: end.map_or(0, |end| end - of.now),
    };
    if !of.own_work().any(|work| of.is_running(work)) {
        return vec![own];
    }
    // The other name is running. If it always comes first, it never learns of this one.
    let other = Sighting {
        job: own.other_job.clone(),
        other_job: own.job.clone(),
        is_required: stored.required,
        is_declared: None,
        ..own.clone()
    };
    vec![own, other]
}
