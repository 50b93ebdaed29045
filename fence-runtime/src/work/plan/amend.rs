//! Changes to a schedule row that start nothing, and need none of the job's options.

use super::{
    Idle, Plan, Step,
    calendar::Calendar,
    changes::{Changes, Transition},
    damage::stop_if_damaged,
    rows::{JobState, ScheduleRow, Span, WorkKind, WorkRow, is_time},
    snapshot::Snapshot,
};
use crate::base::{
    limits::LONGEST_NOTE,
    model::{status_names::UnfinishedCause::Retired, work::MAX_CATCH_UP},
    text::excerpt,
};

/// A replica with an outdated list revives a job that an operator has retired. If it drops the job
/// within this many microseconds, the operator's retirement still counts.
const RETIREMENT_HOLDS: i64 = 3_600_000_000;
/// For this many microseconds, no replica replaces another's reason why a job has not started. An
/// older reason may be from a replica that a deploy has ended.
const REASON_HOLDS: i64 = 120_000_000;
const NEVER_RAN: &str = "it has left its list and never ran; retire it once that is settled: ";

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Amendment {
    /// A scheduler was given the job, and cannot run it because of this error.
    Reject { error: String, is_required: bool },
    /// The job is due, and has not started for this reason.
    Delay(String),
    /// The job has left a scheduler's list. What was due by then is owed.
    Leave,
    /// Gives what is due its work rows, before an operator triggers or retires the job.
    Assign,
    /// Drops the invalid times of a damaged job, before an operator retires it.
    Repair,
}

/// The step is [`Step::ReadDetails`], or else has no meaning.
pub(crate) fn amend(snapshot: &Snapshot, job: &str, amendment: &Amendment) -> Plan {
    let mut changes = Changes::new();
    let step = Step::Wait { until: None, why: Idle::NotDue };
    if let Some(Plan { changes, .. }) =
        stop_if_damaged(snapshot).filter(|_| *amendment != Amendment::Repair)
    {
        return Plan { step, changes };
    }
    let row = match (&snapshot.schedule, amendment, &snapshot.details) {
        (Some(row), ..) => row.clone(),
        (None, Amendment::Reject { .. }, None) => return Step::ReadDetails.into(),
        (None, Amendment::Reject { .. }, Some(details)) => snapshot.own_row(details, job),
        (None, ..) => return step.into(),
    };
    if matches!(amendment, Amendment::Delay(_)) && !needs_reason(snapshot, &row) {
        return step.into();
    }
    if snapshot.name.is_none() {
        changes.names.push(snapshot.name_row(job, row.schedule_id, false));
    }
    let mut calendar = Calendar::new(snapshot, row);
    match amendment {
        Amendment::Reject { error, is_required } => reject(&mut calendar, job, error, *is_required),
        Amendment::Delay(why) => calendar.row.delay = Some(excerpt(why, LONGEST_NOTE)),
        Amendment::Leave => leave(&mut calendar, &mut changes),
        Amendment::Assign => assign(&mut calendar),
        Amendment::Repair => repair(&mut calendar),
    }
    if snapshot.details.is_none() && calendar.needs_details() {
        return Step::ReadDetails.into();
    }
    let due = calendar.due.drain(..);
    changes.work.extend(due.map(|row| (Transition::Add, row)));
    changes.skips.append(&mut calendar.skips);
    changes.schedule = Some(calendar.into_change());
    Plan { step, changes }
}

/// Whether the job still waits to start, and no replica has stored why. Another replica may have
/// run it meanwhile. Changing its row would outdate the plan that this other replica remembers.
fn needs_reason(snapshot: &Snapshot, row: &ScheduleRow) -> bool {
    let now = snapshot.now;
    let may_start = |work: &WorkRow| {
        work.is_open() && snapshot.waits_until(work).is_none() && snapshot.retry_at(work) <= now
    };
    let is_due = row.next_due_at.is_some_and(|at| at <= now) || snapshot.own_work().any(may_start);
    let is_running = snapshot.own_work().any(|work| snapshot.is_running(work));
    let has_reason = row.delay.is_some() && now.saturating_sub(row.updated_at) < REASON_HOLDS;
    is_due && !is_running && !has_reason
}

fn reject(calendar: &mut Calendar<'_>, job: &str, error: &str, is_required: bool) {
    if calendar.row.is_retired() {
        // The replica's list may be outdated, so an operator's retirement is kept for `leave`.
        let retired_at = calendar.row.retired_at;
        let retired_name = calendar.row.retired_name.clone();
        let has_same_name = retired_name.as_ref().is_none_or(|name| name == job);
        calendar.row.job = job.to_owned();
        calendar.revive(calendar.now);
        if has_same_name {
            calendar.row.retired_at = retired_at;
            calendar.row.retired_name = retired_name;
        }
    }
    let (row, now) = (&mut calendar.row, calendar.now);
    // The options of its last valid schedule still apply to that schedule's periods.
    row.required = is_required || (row.required && row.schedule.is_some());
    row.overdue_at = Some(row.overdue_at.map_or(now, |at| at.min(now)));
    row.set_state(JobState::Rejected, Some(excerpt(error, LONGEST_NOTE)), now);
}

fn assign(calendar: &mut Calendar<'_>) {
    let Some(schedule) = calendar.row.parsed().filter(|_| !calendar.row.is_retired()) else {
        return;
    };
    let (row, overdue_at) = (&calendar.row, calendar.row.overdue_at);
    // The next plan applies `catch_up` to required work.
    let catch_up = if row.required { MAX_CATCH_UP.into() } else { row.catch_up };
    calendar.assign(&schedule, catch_up.clamp(0, MAX_CATCH_UP.into()) as usize + 1);
    calendar.row.set_due_times(&schedule);
    if calendar.row.state == JobState::Rejected {
        calendar.row.overdue_at = overdue_at;
    }
}

fn repair(calendar: &mut Calendar<'_>) {
    let row = calendar.row.clone();
    // The next period must not start before this.
    let assigned_until = row.assigned_until.filter(|at| is_time(*at));
    calendar.spans.retain(Span::is_valid);
    calendar.row = ScheduleRow {
        schedule: row.schedule,
        required: row.required,
        start_delay: row.start_delay,
        starts_at: row.starts_at.filter(|at| is_time(*at)),
        resumed_at: row.resumed_at.filter(|at| is_time(*at)),
        due_after: row.due_after.filter(|at| is_time(*at)),
        assigned_until,
        last_key: row.last_key.filter(|_| assigned_until.is_some()),
        ordinal: Some(row.ordinal).filter(|it| is_time(*it)).unwrap_or(0),
        version: row.version,
        ..ScheduleRow::new(&row.lease_name, row.schedule_id, &row.job, calendar.now)
    };
    if row.required && assigned_until.is_some() {
        assign(calendar);
    }
    calendar.row.state = JobState::Retired;
}

fn leave(calendar: &mut Calendar<'_>, changes: &mut Changes) {
    let (snapshot, now) = (calendar.snapshot, calendar.now);
    let row = &mut calendar.row;
    if row.is_disabled() {
        row.delay = None;
    }
    // Without a schedule, no periods can be listed. So it stays until an operator retires it.
    if row.required && row.schedule.is_none() && row.state == JobState::Rejected {
        let error = row.error.as_deref().unwrap_or_default().trim_start_matches(NEVER_RAN);
        row.error = Some(excerpt(format_args!("{NEVER_RAN}{error}"), LONGEST_NOTE));
        return;
    }
    if row.required {
        assign(calendar);
    }
    let row = &mut calendar.row;
    if !row.is_retired() {
        row.retired_at.take_if(|at| now - *at > RETIREMENT_HOLDS);
        row.set_state(JobState::Left, None, now);
    }
    let due = Vec::from_iter(calendar.due.extract_if(.., |row| row.is_open()));
    // A run that is still going on is listed when it ends: its scheduler then amends the job again.
    let stored = snapshot.own_work().filter(|row| {
        let is_tried = row.ordinal.is_some() || row.kind == WorkKind::Continuous;
        row.is_open() && is_tried && !snapshot.is_running(row)
    });
    for mut work in stored.cloned().chain(due) {
        let has_period = work.times().is_some_and(|times| !times.is_empty());
        work.required |= calendar.row.required && has_period;
        changes.pass_over(snapshot, work, Retired);
    }
}
