//! What a retired job owes when it returns.
//!
//! | it was retired | the time until its return |
//! |---|---|
//! | by its scheduler, or by a name that it no longer has | is downtime: caught up or missed |
//! | by `retire LEASE`, or it is not required | is a gap, up to a new `starts` |
//! | by `retire --job` on all leases | is listed, and runs only after a retry with its key |
//!
//! Operators use `retire --job` after moving a job to another lease. That retires the new lease
//! too, whose periods are owed, and the old one, whose periods the new one may have run.
//!
//! Either command also lists the periods that were due since the job had moved. The new lease may
//! have run those as well, so they too need a retry with their key.

use super::{
    calendar::Calendar,
    changes::Skip,
    rows::{JobState, ScheduleRow, WorkState},
};
use crate::model::{schedule::Schedule, status_names::UnfinishedCause};

const WHILE_RETIRED: &str = "it was due while the job was retired. Unless another lease has run \
                             it, use `fence retry` with its key";

/// The time for which an operator had retired a job.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Absence {
    pub(crate) retired_at: i64,
    pub(crate) resumed_at: i64,
}

impl Calendar<'_> {
    /// Whether the job returns under the name by which `retire --job` has retired it.
    pub(super) fn owes_its_absence(&self) -> bool {
        let row = &self.row;
        let is_same_name = row.retired_name.as_ref() == Some(&row.job);
        self.is_required() && row.is_retired() && row.retired_at.is_some() && is_same_name
    }

    /// Monitors the job again. A replica has had it since `returned_at`.
    pub(super) fn revive(&mut self, returned_at: i64) {
        let returned_at = returned_at.min(self.now + 1);
        let retired_at = self.row.retired_at.filter(|_| self.row.is_retired());
        let resumed_at = match self.row.parsed().filter(|_| self.owes_its_absence()) {
            Some(schedule) => self.revive_with_absence(&schedule, returned_at),
            None => {
                let owed_from = self.new_start().map_or(returned_at, |at| at.min(returned_at));
                self.row.revive(owed_from, self.now);
                self.row.resumed_at
            }
        };
        if let Some((retired_at, resumed_at)) = retired_at.zip(resumed_at) {
            self.absence = Some(Absence { retired_at, resumed_at });
        }
    }

    /// A `starts` that has moved past the job's last success, as when a move to another lease is
    /// reverted. The job owes the time from then on, as it would on a new lease.
    fn new_start(&self) -> Option<i64> {
        let stored = self.snapshot.schedule.as_ref()?;
        let starts_at = self.row.starts_at;
        starts_at.filter(|_| starts_at != stored.starts_at && starts_at > self.row.succeeded_at)
    }

    /// Lists the periods before the job's return, and returns the time that follows them.
    fn revive_with_absence(&mut self, schedule: &Schedule, returned_at: i64) -> Option<i64> {
        // The latest occurrence gets a row of its own, so that a trigger sees its cause.
        self.assign_until(schedule, 1, returned_at - 1);
        for mut work in std::mem::take(&mut self.due) {
            if work.is_open() {
                self.skip(Skip::of(&work, WHILE_RETIRED));
            }
            work.state = WorkState::Unfinished;
            work.cause = Some(UnfinishedCause::WhileRetired);
            self.due.push(work);
        }

        let earlier_return = self.row.resumed_at;
        self.row.revive(returned_at, self.now);
        // A later time would leave a gap after the listed periods if the schedule has changed.
        let after_listed = self.row.assigned_until.map(|end| returned_at.min(end + 1));
        self.row.resumed_at = earlier_return.max(after_listed);
        after_listed
    }
}

impl ScheduleRow {
    /// Monitors the job again. After an operator's `retire`, nothing before `time` is owed.
    pub(super) fn revive(&mut self, time: i64, now: i64) {
        if self.is_retired() {
            self.on_track_at = now;
            // Retiring a name on all leases is what follows a rename, and leaves no gap.
            if self.retired_name.as_ref().is_some_and(|name| *name != self.job) {
                self.retired_at = None;
            }
            if self.retired_at.is_some() {
                self.resumed_at = Some(time.min(now + 1));
            }
            // A replica that had the job before its retirement may only have an outdated list.
            self.retired_at.take_if(|at| *at < time);
            self.retired_name.take_if(|_| self.retired_at.is_none());
        }
        self.set_state(JobState::Active, None, now);
    }
}
