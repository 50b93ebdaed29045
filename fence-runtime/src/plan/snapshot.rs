//! What the database holds about one job at one moment.

use std::sync::Arc;

use super::rows::{NameRow, ScheduleRow, Span, WorkRow, WorkState};
use crate::model::{lease::LeaseName, run_end::outcome::LOST};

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
}

impl Target {
    pub(crate) fn new(lease: &LeaseName, job: &str, key: Option<&str>) -> Self {
        let (lease, job, key) = (lease.clone(), job.into(), key.map(Arc::from));
        Self { lease, job, key, renamed_from: Vec::new() }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) now: i64,
    /// It was not read but derived from [`OnTrack`](super::on_track::OnTrack), so `now` is an
    /// estimate.
    pub(crate) is_remembered: bool,
    pub(crate) lease_name: String,
    pub(crate) lease: Option<LeaseState>,
    /// `None` if the job's name is not bound on this lease.
    pub(crate) name: Option<NameRow>,
    pub(crate) other_names: Vec<Arc<str>>,
    pub(crate) schedule: Option<ScheduleRow>,
    pub(crate) work: Vec<WorkRow>,
    /// Includes the records of the work rows, and of the target's key or the schedule's `last_key`.
    pub(crate) completions: Vec<Completion>,
    /// A name of the job that is known to be paused. The empty name stands for all jobs.
    pub(crate) paused_name: Option<String>,
    /// Read by a second query, which a run that starts on time does not need.
    pub(crate) details: Option<Details>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Details {
    /// Of the job's schedule, oldest first.
    pub(crate) spans: Vec<Span>,
    /// The lease's jobs and their names. Empty if this job has had a schedule.
    pub(crate) jobs: Vec<ScheduleRow>,
    pub(crate) names: Vec<NameRow>,
    /// The names that other leases have bound together with this job's. Empty in that case too.
    pub(crate) names_elsewhere: Vec<String>,
    /// The target's work is dismissed, and has records of steps.
    pub(crate) has_dismissed_steps: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseState {
    pub(crate) token: i64,
    pub(crate) owner: String,
    /// 0 after a release.
    pub(crate) until: i64,
    pub(crate) is_paused: bool,
    /// `lost`, `revoked` or `superseded`, if that is how its latest run ended.
    pub(crate) loss: Option<String>,
}

impl LeaseState {
    /// Its last holder released it.
    pub(crate) fn is_released(&self) -> bool {
        self.until == 0 && self.loss.is_none()
    }
}

/// A completion record.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Completion {
    pub(crate) key: String,
    pub(crate) token: i64,
    pub(crate) done_at: i64,
}

impl Snapshot {
    pub(crate) fn completion(&self, key: &str) -> Option<&Completion> {
        self.completions.iter().find(|completion| completion.key == key)
    }

    /// A range is never done as a whole.
    pub(crate) fn is_done(&self, row: &WorkRow) -> bool {
        row.units <= 1 && self.completion(&row.completion_key).is_some()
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

    /// The expiry of the lease of the row's attempt, if that attempt has not ended. Work that `run`
    /// starts after a dismissal keeps that state.
    fn expiry(&self, row: &WorkRow) -> Option<i64> {
        let lease = self.lease.as_ref().filter(|it| Some(&it.owner) == row.owner_token.as_ref())?;
        matches!(row.state, WorkState::Running | WorkState::Dismissed).then_some(lease.until)
    }

    /// The row's attempt has not ended, and no takeover has ruled out an open transaction of it.
    pub(super) fn may_still_commit(&self, row: &WorkRow) -> bool {
        self.expiry(row).is_some()
    }

    /// The row's attempt has the lease, or had it until it expired and may still commit a step.
    pub(crate) fn is_unreleased(&self, row: &WorkRow) -> bool {
        self.expiry(row).is_some_and(|until| until > 0)
    }

    pub(crate) fn is_running(&self, row: &WorkRow) -> bool {
        self.expiry(row).is_some_and(|until| until > self.now)
    }

    /// How the row's latest attempt ended, if it is not running.
    pub(super) fn outcome(&self, row: &WorkRow) -> Option<String> {
        if row.state != WorkState::Running {
            return row.outcome.clone();
        }
        // A revocation clears the lease's owner.
        let revoked = self.lease.as_ref().filter(|lease| lease.owner.is_empty());
        Some(revoked.and_then(|lease| lease.loss.clone()).unwrap_or_else(|| LOST.to_owned()))
    }

    /// When the row's latest attempt ended. A lost run ends at its expiry.
    pub(super) fn attempt_end(&self, row: &WorkRow) -> i64 {
        let ended = row.retry_at.unwrap_or(0).saturating_sub(row.backoff.unwrap_or(0));
        ended.max(self.expiry(row).unwrap_or(0))
    }

    /// When the row may start. A time that was stored while the clock was ahead does not count.
    pub(super) fn retry_at(&self, row: &WorkRow) -> i64 {
        match self.attempt_end(row) {
            ended if ended > self.now.saturating_add(CLOCK_TOLERANCE) => 0,
            ended => ended.saturating_add(row.backoff.unwrap_or(0)),
        }
    }
}
