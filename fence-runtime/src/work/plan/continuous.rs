//! Plans a job that should always run. It has a schedule row, and one work row that is never done.

use super::{
    Idle, Plan, Step,
    phase::Delay,
    rows::{CONTINUOUS, NEW, WorkKind, WorkRow},
    rules::Rules,
    schedule::open,
    snapshot::{CLOCK_TOLERANCE, Snapshot},
};
use crate::base::{
    error::{Error, ErrorKind},
    model::{micros::micros, run_end::outcome::SUCCEEDED},
};

/// A run that lasts this many microseconds ends a series of failures.
pub(crate) const STABLE_AFTER: i64 = 60_000_000;

/// The key of the work row of the job with this schedule row.
pub(crate) fn continuous_key(schedule_id: i64) -> String {
    format!("continuous/{schedule_id}")
}

pub(crate) fn plan_continuous(snapshot: &Snapshot, rules: Rules<'_>) -> Plan {
    let (mut calendar, mut changes) = match open(snapshot, rules, CONTINUOUS) {
        Ok(opened) => opened,
        Err(plan) => return *plan,
    };
    let (job, now) = (&calendar.row, snapshot.now);
    if job.schedule.is_some() && !job.is_continuous() && !job.is_retired() {
        let message = "the job has a stored schedule, whose periods a continuous job would lose. \
                       Run `fence retire` for it, or give it another `name`";
        return Step::Fail(Error::new(ErrorKind::Config, message)).into();
    }
    let is_registration = calendar.is_registration(rules, CONTINUOUS) || !changes.names.is_empty();
    calendar.row.revive(now, now);
    calendar.close_span();
    let job = &mut calendar.row;
    (job.schedule, job.next_due_at) = (Some(CONTINUOUS.to_owned()), None);
    let stored = snapshot.own_work().find(|row| row.kind == WorkKind::Continuous).cloned();
    let new = || job.work(WorkKind::Continuous, &continuous_key(job.schedule_id), now);
    let (row, due_at) = next_attempt(
        snapshot,
        rules,
        WorkRow { job: job.job.clone(), ..stored.unwrap_or_else(new) },
    );
    let step = match due_at > now {
        _ if is_registration => Step::Again,
        true => Step::Wait { until: Some(due_at), why: Idle::NotDue },
        false => Step::start(snapshot, rules.attempt(row, now)),
    };
    // Until a run has started, no work row shows that the job is down.
    match step {
        Step::Start(_) => job.overdue_at = None,
        Step::Again => job.overdue_at = Some(now),
        _ => {}
    }
    changes.schedule = Some(calendar.into_change());
    Plan { step, changes }
}

/// The row before its next attempt, and when that is due.
fn next_attempt(snapshot: &Snapshot, rules: Rules<'_>, mut row: WorkRow) -> (WorkRow, i64) {
    let (now, ended) = (snapshot.now, snapshot.attempt_end(&row));
    // A trigger only ends the delay, so the start closes its request.
    let is_triggered = row.request_id.take().is_some() && row.phase().delay() == Delay::None;
    let is_stable = ended.saturating_sub(row.started_at.unwrap_or(now)) >= STABLE_AFTER;
    let has_succeeded = row.outcome.as_deref() == Some(SUCCEEDED);
    let due_at = match row.phase().delay() {
        _ if is_triggered => now,
        Delay::Postponed if is_stable => snapshot.retry_at(&row),
        _ if is_stable || row.version == NEW || !row.is_open() || ended > now + CLOCK_TOLERANCE => {
            now
        }
        // A job that returns at once must not spin.
        _ if has_succeeded => ended.saturating_add(micros(rules.policy.retry.delay(1))),
        Delay::Backoff => return (row.clone(), snapshot.retry_at(&row)),
        Delay::Postponed => snapshot.retry_at(&row),
        Delay::None => now,
    };
    (WorkRow { attempts: 0, first_due_at: Some(now), ..row }, due_at)
}
