//! Stops a job whose stored times are impossible, as after a mistaken UPDATE by hand.

use super::{
    Plan, Step,
    calendar::Calendar,
    changes::Changes,
    rows::{JobState, ScheduleRow, Span, WorkKind, WorkRow, is_time},
    snapshot::Snapshot,
};
use crate::base::error::{Error, ErrorKind};

/// Guessing where a damaged job stands could lose or repeat a period, so it waits for an operator.
pub(super) fn stop_if_damaged(snapshot: &Snapshot) -> Option<Plan> {
    let mut row = snapshot.schedule.clone()?;
    if row.state != JobState::Damaged {
        let error = damaged(&find_damage(snapshot, &row)?);
        row.set_state(JobState::Damaged, Some(error), snapshot.now);
        row.overdue_at = Some(snapshot.now);
    }
    let error = Error::new(ErrorKind::Schema, row.error.clone().unwrap_or_default());
    let schedule = Some(Calendar::new(snapshot, row).into_change());
    Some(Plan { step: Step::Fail(error), changes: Changes { schedule, ..Changes::new() } })
}

/// The error of a job whose stored data has this defect.
pub(crate) fn damaged(defect: &str) -> String {
    format!(
        "the job's stored state is damaged: {defect}. Check its latest periods, then run `fence \
         retire` for it, which starts it again with its next occurrence"
    )
}

fn find_damage(snapshot: &Snapshot, row: &ScheduleRow) -> Option<String> {
    let mut spans = snapshot.details.iter().flat_map(|it| &it.spans);
    let times = [
        [row.assigned_until, row.span_start, row.span_first_due_at, row.early_from],
        [row.registered_at, row.due_after, row.retired_at, row.resumed_at],
        [row.edited_at, row.starts_at, Some(row.on_track_at), Some(row.ordinal)],
    ];
    if !times.into_iter().flatten().flatten().all(is_time)
        || !spans.all(Span::is_valid)
        || (row.assigned_until.is_none() && row.last_key.is_some())
    {
        return Some(
            "its row in fenced_job_schedules or fenced_job_spans has an invalid time".into(),
        );
    }
    let open = snapshot.own_work().filter(|it| it.is_open() && it.kind == WorkKind::Occurrence);
    let invalid = open.into_iter().find(|it| !it.has_valid_period())?;
    Some(format!("the row {} in fenced_job_work has an invalid period", invalid.work_key))
}

impl WorkRow {
    pub(super) fn has_valid_period(&self) -> bool {
        self.times().is_some_and(|it| {
            [it.previous, it.at, it.next].into_iter().all(is_time) && it.previous <= it.at
        })
    }
}
