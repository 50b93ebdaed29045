//! Plans a job with `enabled = false`. It starts nothing, and only stores that it is disabled.
//!
//! That state is a retirement with a marker, so it leaves a gap when the job returns, and earlier
//! releases can read it. A replica that has had the job enabled all the time revives it without a
//! gap. So that two such replicas do not undo each other for ever, the state is stored only:
//!
//! * when the replica gets the disabled job;
//! * once more after [`DEPLOY_TIME`], because an old replica may have revived it during the deploy;
//! * when no replica has started the job in time.

use super::{
    Idle, Plan, Step,
    calendar::Calendar,
    changes::Transition,
    rows::{CONTINUOUS, DISABLED, JobState, ScheduleRow},
    rules::Rules,
    schedule::open,
    snapshot::Snapshot,
};
use crate::base::model::{schedule::Schedule, work::MAX_CATCH_UP};

/// In microseconds: how long a rolling deploy usually takes at most.
const DEPLOY_TIME: i64 = 600_000_000;
/// In microseconds: how long another replica gets to start the job when it is due.
const START_TIME: i64 = 30_000_000;

/// For a scheduled or continuous job.
pub(crate) fn plan_disabled(snapshot: &Snapshot, rules: Rules<'_>) -> Plan {
    let (now, schedule) = (snapshot.now, rules.policy.schedule.as_ref());
    let text = schedule.map_or(CONTINUOUS, Schedule::text);
    let wait = |until| Step::Wait { until: Some(until), why: Idle::Disabled };
    let (mut calendar, mut changes) = match open(snapshot, rules, text) {
        Ok(opened) => opened,
        // Another replica is running it.
        Err(plan) if matches!(plan.step, Step::Confirm) => return wait(now + START_TIME).into(),
        Err(plan) => return *plan,
    };
    let listed_at = rules.listed_at.map_or(now, |at| at.min(now));
    let deploy_end = listed_at + DEPLOY_TIME;
    let (stated_at, restated_at) =
        if now < deploy_end { (listed_at, deploy_end) } else { (deploy_end, i64::MAX) };
    let step = wait(next_check(rules, now).min(restated_at));
    if snapshot.schedule.as_ref().is_some_and(|row| stays(snapshot, rules, row, stated_at)) {
        return step.into();
    }

    calendar.assign_earlier_periods(rules, listed_at);
    if snapshot.details.is_none() && calendar.needs_details() {
        return Step::ReadDetails.into();
    }
    let row = &mut calendar.row;
    row.schedule.get_or_insert_with(|| text.to_owned());
    row.set_state(JobState::Retired, None, now);
    row.delay = Some(DISABLED.to_owned());
    row.retired_at = Some(now);
    row.retired_name = None;
    changes.work.extend(calendar.due.drain(..).map(|row| (Transition::Add, row)));
    changes.skips.append(&mut calendar.skips);
    changes.schedule = Some(calendar.into_change());
    Plan { step, changes }
}

/// Whether the row is left as it is. What was stored after `stated_at` is another replica's choice.
fn stays(snapshot: &Snapshot, rules: Rules<'_>, row: &ScheduleRow, stated_at: i64) -> bool {
    match row.state {
        _ if row.is_disabled() => row.job == *rules.policy.job || row.updated_at > stated_at,
        JobState::Left | JobState::Retired => false,
        JobState::Rejected | JobState::Damaged => row.state_since > stated_at,
        JobState::Active => row.state_since > stated_at && !is_unattended(snapshot, row),
    }
}

fn is_unattended(snapshot: &Snapshot, row: &ScheduleRow) -> bool {
    let restart = || snapshot.own_work().map(|work| snapshot.retry_at(work)).max();
    let due_at =
        if row.is_continuous() { restart().max(Some(row.state_since)) } else { row.next_start() };
    due_at.is_some_and(|at| at.saturating_add(START_TIME) <= snapshot.now)
}

/// The next time at which the job can have become unattended.
fn next_check(rules: Rules<'_>, now: i64) -> i64 {
    let Some(schedule) = &rules.policy.schedule else { return now + START_TIME };
    let wait = rules.policy.delay + START_TIME;
    let next = schedule.after(now - wait).map_or(i64::MAX, |it| it.at.saturating_add(wait));
    // A frequent job needs no read for each of its periods.
    next.max(now + START_TIME / 3)
}

impl Calendar<'_> {
    /// The required periods that were due before the job was disabled stay owed.
    fn assign_earlier_periods(&mut self, rules: Rules<'_>, listed_at: i64) {
        let is_owed = self.is_required() && !self.row.is_retired();
        let Some(schedule) = self.row.parsed().filter(|_| is_owed) else { return };
        // A single call is made for the latest occurrence, so that one is turned off already.
        let latest = schedule.latest(listed_at).filter(|_| !rules.is_standing());
        let until = latest.map_or(listed_at, |it| it.at - 1);
        self.assign_until(&schedule, MAX_CATCH_UP as usize + 1, until);
    }
}
