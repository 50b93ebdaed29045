//! What the database holds about one job at one moment.

use std::sync::Arc;

use super::rows::{NameRow, ScheduleRow, Span, WorkRow};
use crate::base::model::{
    completion::Completion,
    lease::LeaseName,
    run_end::outcome::{LOST, REVOKED, SUPERSEDED},
};

/// How far the clock may step back before stored times stop counting.
pub(crate) const CLOCK_TOLERANCE: i64 = 60_000_000;

/// What a snapshot is read for.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) lease: LeaseName,
    pub(crate) job: Arc<str>,
    /// One work row. `None` stands for the open work of the job's schedule.
    pub(crate) key: Option<Arc<str>>,
    /// Further names whose pause applies to that row.
    pub(crate) renamed_from: Vec<Arc<str>>,
    /// The job has `renamed_from`, so its details include the lease's other jobs.
    pub(crate) declares_rename: bool,
}

impl Target {
    pub(crate) fn new(lease: &LeaseName, job: &str, key: Option<&str>) -> Self {
        let (lease, job, key) = (lease.clone(), job.into(), key.map(Arc::from));
        Self { lease, job, key, renamed_from: Vec::new(), declares_rename: false }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) now: i64,
    /// It was not read but derived from [`Memory`](super::memory::Memory), so `now` is an
    /// estimate.
    pub(crate) is_remembered: bool,
    pub(crate) lease_name: String,
    pub(crate) lease: Option<LeaseState>,
    /// `None` if the job's name is not bound on this lease.
    pub(crate) name: Option<NameRow>,
    pub(crate) other_names: Vec<Arc<str>>,
    pub(crate) schedule: Option<ScheduleRow>,
    /// The lease has another schedule row. Only the snapshot of a schedule knows that.
    pub(crate) has_other_jobs: bool,
    /// Such a job has a work row that could have this job's next key.
    pub(crate) has_other_work: bool,
    pub(crate) work: Vec<WorkRow>,
    /// Includes the records of the work rows, and of the target's key or the schedule's `last_key`.
    pub(crate) completions: Vec<Completion>,
    /// The record of the target's key is not pruned before this time. `None` if there is none.
    pub(crate) kept_until: Option<i64>,
    /// A name of the job that is known to be paused. The empty name stands for all jobs.
    pub(crate) paused_name: Option<String>,
    /// Read by a second query, which a run that starts on time does not need.
    pub(crate) details: Option<Details>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Details {
    /// Of the job's schedule, oldest first.
    pub(crate) spans: Vec<Span>,
    /// The lease's jobs and their names. Empty if this job has had a schedule, and has no
    /// `renamed_from`.
    pub(crate) jobs: Vec<ScheduleRow>,
    pub(crate) names: Vec<NameRow>,
    /// The names that other leases have bound together with this job's. Empty if this job has had a
    /// schedule.
    pub(crate) names_elsewhere: Vec<String>,
    /// The target's work is dismissed, and has records of steps.
    pub(crate) has_dismissed_steps: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseState {
    pub(crate) token: i64,
    pub(crate) owner: String,
    pub(crate) holder: String,
    pub(crate) acquired_at: i64,
    /// 0 after a release.
    pub(crate) until: i64,
    pub(crate) is_paused: bool,
    /// How its latest run ended.
    pub(crate) outcome: Option<String>,
}

impl LeaseState {
    /// Its last holder released it.
    pub(crate) fn is_released(&self) -> bool {
        self.until == 0 && !matches!(self.outcome.as_deref(), Some(LOST | REVOKED | SUPERSEDED))
    }
}

impl Snapshot {
    pub(crate) fn completion(&self, key: &str) -> Option<&Completion> {
        self.completions.iter().find(|completion| completion.key == key)
    }

    /// The work rows of the job's schedule. Another job may have a row with its `last_key`.
    pub(crate) fn own_work(&self) -> impl Iterator<Item = &WorkRow> {
        let id = self.schedule.as_ref().map(|it| it.schedule_id);
        self.work.iter().filter(move |row| id.is_some() && row.schedule_id == id)
    }

    pub(crate) fn has_dismissed_steps(&self) -> bool {
        self.details.as_ref().is_some_and(|it| it.has_dismissed_steps)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused_name.is_some() || self.lease.as_ref().is_some_and(|it| it.is_paused)
    }
}
