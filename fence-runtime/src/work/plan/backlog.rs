//! Plans the periods of a backlog from memory, so that a run does not read the rows of all others.
//!
//! The acquire confirms such a plan as it does one [on time](super::on_track). It also starts the
//! period only if that row still has its `version`, so an operator's dismissal holds.

use super::{
    Start,
    attempt::Attempt,
    changes::Changes,
    rows::{NEW, ScheduleRow},
    snapshot::{LeaseState, Snapshot},
};
use crate::base::model::completion::Completion;

/// Whether a plan starts a stored period and changes nothing else. The rows that follow from its
/// success are then known.
pub(super) fn only_starts(start: &Start, changes: &Changes) -> bool {
    let Some(schedule) = &changes.schedule else { return false };
    let has_same_periods = schedule.read.as_ref().is_some_and(|read| {
        read.last_key == schedule.row.last_key && read.ordinal == schedule.row.ordinal
    });
    start.row.version != NEW
        && start.row.ordinal.is_some()
        && start.made_up.is_empty()
        && has_same_periods
        && !schedule.is_revision()
        && changes.work.is_empty()
        && changes.skips.is_empty()
}

/// The snapshot for [`after`], if another period is due and nothing else concerns the job.
pub(super) fn of(start: &Start, changes: &Changes, read: &Snapshot) -> Option<Box<Snapshot>> {
    let is_alone = read.other_names.is_empty() && !read.has_other_work;
    (start.next_due.is_none() && is_alone && only_starts(start, changes))
        .then(|| read.clone().into())
}

/// What a read would find after this attempt has completed its work under `token`. `now` is an
/// estimate of the database's clock.
pub(super) fn after(attempt: &Attempt, token: i64, now: i64) -> Option<Snapshot> {
    let mut snapshot = attempt.backlog.as_deref()?.clone();
    let done = attempt.row();
    snapshot.work.retain(|row| row.work_key != done.work_key);
    let stored = &attempt.changes.schedule.as_ref()?.row;
    if stored.last_key.as_ref() == Some(&done.work_key) {
        let key = done.completion_key.clone();
        snapshot.completions.push(Completion { key, token, done_at: now });
    }
    let mut schedule = ScheduleRow { version: attempt.changes.version, ..stored.clone() };
    // As the statement `BACK_ON_TRACK` does.
    if attempt.start.is_behind {
        let on_time = now - attempt.start_delay..=now;
        if !on_time.contains(&schedule.on_track_at) {
            schedule.on_track_at = *on_time.start();
        }
        schedule.version = attempt.succeeded_version;
        schedule.succeeded_at = Some(now);
        schedule.overdue_at = None;
    }
    Some(Snapshot {
        is_remembered: true,
        lease: Some(LeaseState { token, ..LeaseState::default() }),
        schedule: Some(schedule),
        details: None,
        ..snapshot
    })
}
