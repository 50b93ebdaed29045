//! Plans a single work row: `once` work, a job without work keys, or an operator's request.

use super::{
    Idle, Plan, Step,
    changes::{Changes, Transition},
    phase::Phase,
    request::{NO_EXTRA_RUN, cancel},
    rows::{JobState, NEW, WorkKind, WorkRow},
    rules::{Caller, Rules},
    snapshot::Snapshot,
};
use crate::base::{
    error::{Error, ErrorKind},
    text::{command::action, quoted},
};

/// The error for dismissed or cancelled work that has records of steps.
pub(crate) fn closed_with_steps(row: &WorkRow) -> Error {
    let lease = row.lease_name.as_str();
    let key = row.work_key.as_str();
    let closed = if row.phase() == Phase::Cancelled { "cancelled" } else { "dismissed" };
    let message = format!(
        "the work {} was {closed} after it had committed steps. Continue after those with {}, or \
         repeat them with {}",
        quoted(key, 190),
        action("retry", &[lease], Some(("key", key))),
        action("rerun --afresh", &[lease, key], None)
    );
    Error::new(ErrorKind::Config, message)
}

pub(crate) fn cancelled(lease: &str, key: &str) -> Error {
    let message = format!(
        "an operator has cancelled the work {}. To run it after all, use {}",
        quoted(key, 190),
        action("retry", &[lease], Some(("key", key)))
    );
    Error::new(ErrorKind::Cancelled, message)
}

/// `new` is the row to use if none is stored.
pub(crate) fn plan_unit(snapshot: &Snapshot, rules: Rules<'_>, new: WorkRow) -> Plan {
    let stored = snapshot.work.first();
    if let Some(done) = snapshot.completion(&new.completion_key) {
        let stale = stored.filter(|row| snapshot.is_done(row)).cloned();
        let work = Vec::from_iter(stale.map(|row| (Transition::Remove, row)));
        let step = Step::Wait { until: None, why: Idle::Done(done.clone()) };
        return Plan { step, changes: Changes { work, ..Changes::new() } };
    }
    // A success would delete the row, and with it the record of all its periods.
    if let Some(range) = stored.filter(|row| row.units > 1) {
        let message = format!(
            "the work key {} starts a range of missed periods of the job `{}`. Use another key",
            quoted(&range.work_key, 190),
            range.job
        );
        return Step::Fail(Error::new(ErrorKind::Config, message)).into();
    }
    let mut plan = plan_row(snapshot, rules, stored.unwrap_or(&new).clone());
    if let Step::Start(start) = &mut plan.step {
        start.row.retention = new.retention;
    }
    // An item has no schedule, so nothing else would end its job's rejection.
    let rejected = snapshot.schedule.as_ref().filter(|it| it.state == JobState::Rejected);
    if rules.is_scheduler() && !snapshot.is_bound() && matches!(plan.step, Step::Start(_)) {
        plan.changes.placeholder = rejected.map(|it| it.schedule_id);
    }
    plan
}

/// The step is [`Step::Again`] if the request is no longer pending.
pub(crate) fn plan_request(snapshot: &Snapshot, rules: Rules<'_>, id: &str) -> Plan {
    let Some(row) = snapshot.work.iter().find(|row| row.request_id.as_deref() == Some(id)) else {
        return Step::Again.into();
    };
    if snapshot.is_done(row) {
        let work = vec![(Transition::Remove, row.clone())];
        return Plan { step: Step::Again, changes: Changes { work, ..Changes::new() } };
    }
    if row.kind == WorkKind::Extra && rules.policy.required {
        return cancel(snapshot, id, NO_EXTRA_RUN);
    }
    if row.kind == WorkKind::Occurrence && !row.has_valid_period() {
        return cancel(snapshot, id, "its row in fenced_job_work has an invalid period");
    }
    plan_row(snapshot, rules, row.clone())
}

fn plan_row(snapshot: &Snapshot, rules: Rules<'_>, mut row: WorkRow) -> Plan {
    let mut changes = Changes::new();
    let given_up = Step::Wait { until: None, why: Idle::GivenUp };
    let is_exhausted = row.is_open() && rules.backs_off() && rules.is_exhausted(&row);
    if snapshot.is_running(&row) || (is_exhausted && snapshot.may_still_commit(&row)) {
        return Step::Confirm.into();
    }
    if is_exhausted {
        row.required = rules.is_required(&row);
        changes.give_up(snapshot, row);
        return Plan { step: given_up, changes };
    }
    let due_at = rules.due_at(snapshot, &row);
    let step = match row.phase() {
        Phase::Dismissed(_) | Phase::Cancelled if rules.caller != Caller::Run => given_up,
        Phase::Cancelled => Step::Fail(cancelled(&row.lease_name, &row.work_key)),
        Phase::Dismissed(_) if row.has_steps && snapshot.details.is_none() => {
            return Step::ReadDetails.into();
        }
        Phase::Dismissed(_) if snapshot.has_dismissed_steps() => {
            Step::Fail(closed_with_steps(&row))
        }
        Phase::Stopped | Phase::Refused if rules.backs_off() && !rules.reopens(&row) => given_up,
        _ if rules.is_attempted(&row) => Step::Wait { until: None, why: Idle::NotDue },
        _ if due_at > snapshot.now => Step::Wait { until: Some(due_at), why: Idle::NotDue },
        _ => Step::start(snapshot, rules.attempt(row.clone(), snapshot.now)),
    };
    if row.version != NEW && !matches!(step, Step::Start(_)) {
        // A paused former name stays, so that the status shows the pause.
        if snapshot.paused_name.as_ref() != Some(&row.job) {
            rules.adopt(&mut row);
        }
        changes.keep_waiting(snapshot, row);
    }
    Plan { step, changes }
}
