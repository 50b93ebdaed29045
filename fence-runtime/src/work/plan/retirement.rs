//! What a retired job owes when it returns.
//!
//! | it was retired | the time until its return |
//! |---|---|
//! | by its scheduler, or by a name that it no longer has | is downtime: caught up or missed |
//! | by `retire LEASE` or `enabled`, or it is not required | is a gap, and not owed |
//! | by `retire --job` on all leases | is listed, and runs only after a retry with its key |
//! | by `retire LEASE`, and it returns with a new `starts` | is listed likewise, from `starts` on |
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
use crate::base::model::{schedule::Schedule, status_names::UnfinishedCause};

const WHILE_RETIRED: &str = "it was due while the job was retired. Unless another lease has run \
                             it, use `fence retry` with its key";

/// The time for which a job that an operator has retired may have run on another lease.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Absence {
    /// The job's last success on this lease.
    pub(crate) succeeded_at: i64,
    pub(crate) resumed_at: i64,
}

impl Calendar<'_> {
    /// Whether the job returns under the name by which `retire --job` has retired it.
    pub(super) fn owes_its_absence(&self) -> bool {
        let row = &self.row;
        let is_same_name = row.retired_name.as_ref() == Some(&row.job);
        self.is_required() && row.is_retired_by_operator() && is_same_name
    }

    /// Whether the job returns after `retire LEASE` with a new `starts`, as when a move to another
    /// lease is reverted. That `starts` may also be left over from the move.
    fn has_new_start(&self) -> bool {
        let row = &self.row;
        let stored = self.snapshot.schedule.as_ref().and_then(|it| it.starts_at);
        let is_new = row.starts_at.is_some() && row.starts_at != stored;
        is_new && self.is_required() && row.is_retired_by_operator() && row.retired_name.is_none()
    }

    pub(super) fn was_disabled(&self) -> bool {
        self.snapshot.schedule.as_ref().is_some_and(ScheduleRow::is_disabled)
    }

    /// Monitors the job again. A replica has had it since `returned_at`.
    pub(super) fn revive(&mut self, returned_at: i64) {
        let returned_at = returned_at.min(self.now + 1);
        if self.was_disabled() {
            self.row.revive(returned_at, self.now);
            self.row.retired_at = None;
            return;
        }
        let was_retired_by_operator = self.row.is_retired_by_operator();
        let is_owed = self.owes_its_absence() || self.has_new_start();
        let resumed_at = match self.row.parsed().filter(|_| is_owed) {
            Some(schedule) => self.revive_with_absence(&schedule, returned_at),
            None => {
                self.row.revive(returned_at, self.now);
                self.row.resumed_at
            }
        };
        if let Some(resumed_at) = resumed_at.filter(|_| was_retired_by_operator) {
            let succeeded_at = self.row.succeeded_at.unwrap_or(0);
            self.absence = Some(Absence { succeeded_at, resumed_at });
        }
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
        let next_owed = self.row.assigned_until.map(|end| end + 1).max(self.row.starts_at);
        let after_listed = next_owed.map(|time| time.min(returned_at));
        self.row.resumed_at = earlier_return.max(after_listed);
        after_listed
    }
}

impl ScheduleRow {
    fn is_retired_by_operator(&self) -> bool {
        self.is_retired() && self.retired_at.is_some()
    }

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
