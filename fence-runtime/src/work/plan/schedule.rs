//! Plans a job with `cron` or `every`: chooses the occurrence that runs next, and those that are
//! passed over.

use super::{
    DueWork, Idle, Plan, Start, Step,
    calendar::{Calendar, MISSED},
    changes::{Changes, Skip, Transition},
    conflict::{SHARED_KEY, sightings},
    damage::stop_if_damaged,
    delay::DuePeriods,
    names::{Binding, bind, has_keys_of, undeclared},
    phase::{Delay, Phase},
    rows::{JobState, NEW, ScheduleRow, WorkKind, WorkRow, WorkState, is_time},
    rules::{Caller, Rules},
    snapshot::Snapshot,
};
use crate::base::{
    error::{Error, ErrorKind},
    model::{
        micros::micros,
        schedule::Schedule,
        status_names::UnfinishedCause::{self, GivenUp, Missed, Retired, TooLate},
    },
    order::Order,
};

pub(crate) fn plan_schedule(snapshot: &Snapshot, rules: Rules<'_>, schedule: &Schedule) -> Plan {
    let mut plan = plan_periods(snapshot, rules, schedule);
    // A process that has both names rejects one of them instead.
    if !matches!(plan.step, Step::NameInUse(_)) {
        plan.changes.sightings = sightings(snapshot, rules, schedule);
    }
    plan
}

fn plan_periods(snapshot: &Snapshot, rules: Rules<'_>, schedule: &Schedule) -> Plan {
    let (mut calendar, mut changes) = match open(snapshot, rules, schedule.text()) {
        Ok(opened) => opened,
        Err(plan) => return *plan,
    };
    let is_registration = calendar.is_registration(rules, schedule.text());
    advance(&mut calendar, rules, schedule);
    let (candidates, needs_lock) = review(&mut calendar, rules, &mut changes);
    if snapshot.details.is_none() && calendar.needs_details() {
        return Step::ReadDetails.into();
    }
    calendar.row.set_due_times(schedule);
    // A scheduler's job may wait for a slot, and a batch acquires only leases that exist.
    let stores_first = calendar.row.version == NEW
        || !changes.names.is_empty()
        || (is_registration && rules.is_scheduler() && !needs_lock);
    let step = choose(&calendar, rules, schedule, candidates, stores_first, &mut changes);
    if needs_lock && !matches!(step, Step::Start(_)) {
        return Step::Confirm.into();
    }
    // During a deploy, an old replica may be the last to plan. If it stored its shorter delay
    // again, the job would look overdue until a new replica starts it.
    if rules.is_registered
        && !matches!(step, Step::Start(_))
        && let Some(stored) = &snapshot.schedule
    {
        calendar.row.start_delay = calendar.row.start_delay.max(stored.start_delay);
    }
    // A run on time needs no check. Its start is refused if the key is done, and if another job
    // stores a row for the key at this moment, the next plan finds that row.
    if let Step::Start(start) = &step
        && !snapshot.has_other_work
        && Some(&start.row.work_key) == calendar.row.last_key.as_ref()
    {
        calendar.conflicts.retain(|it| it.last_key != calendar.row.last_key);
    }
    changes.skips.splice(..0, calendar.skips.drain(..));
    changes.schedule = Some(calendar.into_change());
    Plan { step, changes }
}

/// The occurrences that are running, or would start if the lease were free. `with_skipped` adds the
/// required ones that such a start would list as unfinished.
pub(crate) fn due_occurrences(
    snapshot: &Snapshot,
    rules: Rules<'_>,
    schedule: &Schedule,
    with_skipped: bool,
) -> Vec<DueWork> {
    if stop_if_damaged(snapshot).is_some() {
        return Vec::new();
    }
    let new = || ScheduleRow::new(&snapshot.lease_name, 0, &rules.policy.job, snapshot.now);
    let mut row = snapshot.schedule.clone().unwrap_or_else(new);
    row.set_options(rules);
    let mut calendar = Calendar::new(snapshot, row);
    advance(&mut calendar, rules, schedule);
    let mut changes = Changes::new();
    let (candidates, _) = review(&mut calendar, rules, &mut changes);
    let written = changes.work.iter().filter(|(transition, _)| *transition != Transition::Remove);
    let skipped = written.map(|(_, row)| row).filter(|row| with_skipped && row.required);
    let due = candidates.iter().filter(|row| rules.due_at(snapshot, row) <= snapshot.now);
    let running = snapshot.own_work().filter(|row| snapshot.is_running(row));
    let work =
        |row: &WorkRow| DueWork { key: row.work_key.clone(), units: row.units.unsigned_abs() };
    due.chain(running).chain(skipped).map(work).collect()
}

/// Finds the row of a scheduled or continuous job, and gives it the job's name and options. The
/// error is the plan if the job cannot go on yet.
pub(super) fn open<'a>(
    snapshot: &'a Snapshot,
    rules: Rules<'_>,
    schedule: &str,
) -> Result<(Calendar<'a>, Changes), Box<Plan>> {
    let (mut changes, policy) = (Changes::new(), rules.policy);
    let mut row = match bind(snapshot, rules, schedule, &mut changes) {
        Binding::Own(row) => *row,
        Binding::Joined => return Err(Plan { step: Step::Again, changes }.into()),
        Binding::NeedsDetails => return Err(Box::new(Step::ReadDetails.into())),
        Binding::AwaitsLists => return Err(Box::new(Step::AwaitLists.into())),
        Binding::MayBeRenamed(other) => {
            return Err(Box::new(undeclared(&policy.job, &other).into()));
        }
    };
    if rules.is_neighbour(&row.job) {
        let message = format!(
            "`{}` is a former name of the job `{}` on this lease, and this process has both. Give \
             the job that reuses the name another `name`",
            policy.job, row.job
        );
        return Err(Box::new(Step::NameInUse(Error::new(ErrorKind::Config, message)).into()));
    }
    if let Some(plan) = stop_if_damaged(snapshot) {
        return Err(plan.into());
    }
    if snapshot.own_work().any(|work| snapshot.is_running(work)) {
        return Err(Box::new(Step::Confirm.into()));
    }
    let is_declared = rules.is_own_name(&row.job);
    changes.undeclared_name =
        (!is_declared && !has_keys_of(&row, schedule)).then(|| row.job.clone());
    row.set_options(rules);
    Ok((Calendar::new(snapshot, row), changes))
}

impl Calendar<'_> {
    /// Whether the job is new, edited or revived, or has a new name or new options.
    ///
    /// During a deploy, the row can have another replica's settings again. A job that is due then
    /// stores its own only with its start. If each replica stored them first, it would make the
    /// other's plan outdated, and neither would start.
    pub(super) fn is_registration(&self, rules: Rules<'_>, schedule: &str) -> bool {
        let Some(stored) = &self.snapshot.schedule else { return true };
        let options =
            |it: &ScheduleRow| (it.job.clone(), it.required, it.starts_at, it.has_scheduler);
        let has_other_settings = stored.schedule.as_deref() != Some(schedule)
            || stored.start_delay != self.row.start_delay
            || options(stored) != options(&self.row);
        stored.state != JobState::Active || (has_other_settings && !rules.is_registered)
    }

    /// Whether the job's spans or the lease's completion records could change this plan.
    pub(super) fn needs_details(&self) -> bool {
        !self.skips.is_empty()
            || self.snapshot.schedule.as_ref().is_some_and(|stored| {
                stored.schedule != self.row.schedule
                    || stored.assigned_until.or(stored.registered_at) > Some(self.now)
                    || stored.early_from.is_some_and(|from| from < self.now)
            })
    }
}

impl ScheduleRow {
    pub(super) fn set_options(&mut self, rules: Rules<'_>) {
        let policy = rules.policy;
        (self.job, self.delay) = (policy.job.to_string(), None);
        self.required = policy.required;
        self.catch_up = policy.catch_up.into();
        self.max_attempts = policy.retry.max_attempts().map(i64::from);
        self.starts_at = Some(policy.starts).filter(|at| *at != 0);
        self.start_delay = policy.delay;
        self.has_max_runtime = rules.has_time_limit;
        // A service may also `run` a job that its scheduler has.
        self.has_scheduler =
            rules.is_scheduler() || (self.has_scheduler && rules.caller == Caller::Run);
    }
}

/// Brings the calendar up to the clock.
fn advance(calendar: &mut Calendar<'_>, rules: Rules<'_>, schedule: &Schedule) {
    let (snapshot, now, window) =
        (calendar.snapshot, calendar.now, rules.policy.catch_up as usize + 1);
    let current = schedule.interval().and_then(|_| schedule.latest(now));
    let start = current.as_ref().map_or(now, |it| it.at - 1);
    calendar.find_first_period(rules, schedule);
    let returned_at = match rules.listed_at {
        // Each call of `run_due` lists the job anew, even if it was never disabled there.
        Some(_) if calendar.was_disabled() && !rules.is_standing() => {
            return_by_run(calendar, schedule, now)
        }
        Some(listed_at) => listed_at,
        None => return_by_run(calendar, schedule, start),
    };
    calendar.revive(returned_at);
    calendar.switch_to(schedule, rules.listed_at.map_or(now, |at| at.min(now)), window);

    let row = &calendar.row;
    let unsettled = row.last_key.as_ref().filter(|key| {
        row.skipped_key.as_ref() != Some(key)
            && snapshot.completion(key).is_none()
            && snapshot.schedule.as_ref().is_some_and(|stored| stored.last_key == row.last_key)
    });
    match unsettled.map(|key| (key, snapshot.work.iter().find(|it| it.work_key == *key))) {
        Some((key, Some(other))) if other.schedule_id != Some(row.schedule_id) => {
            let times = row.open_span().and_then(|span| span.period_of(key));
            let times = times.or(row.assigned_until.map(|at| schedule.times(at)));
            let own =
                times.filter(|_| calendar.is_required()).map(|it| row.occurrence(key, it, now));
            calendar.conflicts.extend(own.map(WorkRow::into_conflict));
            calendar.skip(Skip { is_given_up: false, ..Skip::of(other, SHARED_KEY) });
        }
        // Deleting the completion record of an `every` job's current period repeats that period.
        Some((key, None)) if current.is_some_and(|it| it.key == *key) => {
            let times = row.open_span().and_then(|span| span.period_of(key));
            let again = times.map(|times| row.occurrence(key, times, now));
            calendar.due.extend(again.map(|it| WorkRow { ordinal: Some(row.ordinal), ..it }));
        }
        _ => {}
    }
    calendar.assign_until(schedule, window, rules.horizon(schedule, now));
}

/// Since when a job that `run` or `repeat` starts counts as back, if it was retired. It has not
/// been away if only its latest occurrence has passed, unless that is listed: another lease may
/// have run it.
fn return_by_run(calendar: &Calendar<'_>, schedule: &Schedule, start: i64) -> i64 {
    let own_work = calendar.snapshot.own_work();
    let untried = own_work.filter(|it| it.attempts == 0 && it.cause == Some(Retired));
    let untried = untried.max_by_key(|it| it.period_end);
    let next = untried.and_then(|it| it.period_end);
    let next = next.or_else(|| Some(calendar.row.first_unassigned(schedule)?.at));
    let is_latest =
        |at: &i64| is_time(*at) && schedule.after(*at).is_none_or(|it| it.at > calendar.now);
    let latest = next.filter(is_latest);
    let is_listed = latest.is_some() && untried.is_some_and(|it| it.required);
    if is_listed || calendar.owes_its_absence() {
        return calendar.now + 1;
    }
    latest.unwrap_or(i64::MAX).min(start + 1)
}

/// Passes over the work that may no longer run, and returns the rest. The flag says that an attempt
/// at such work may still commit, so that the changes need the lease.
fn review(
    calendar: &mut Calendar<'_>,
    rules: Rules<'_>,
    changes: &mut Changes,
) -> (Vec<WorkRow>, bool) {
    let (snapshot, mut candidates, mut needs_lock) = (calendar.snapshot, Vec::new(), false);
    let mut rows = Vec::from_iter(snapshot.own_work().cloned().chain(calendar.due.drain(..)));
    rows.order_by_key(|row| row.period_end);
    let last_given_up =
        rows.iter().filter(|it| it.is_dropped_failure()).map(|it| it.updated_at).max();
    changes.follows_failure = last_given_up > calendar.row.succeeded_at;
    let due_periods =
        DuePeriods::new(calendar.row.ordinal, &rows, rules.policy.delay, snapshot.now);
    for mut row in rows {
        row.job.clone_from(&calendar.row.job);
        let later_periods = due_periods.after(&row);
        let is_latest = later_periods == Some(0);
        let is_reopened = calendar.reopened.zip(row.period_end).is_some_and(|((from, to), at)| {
            row.version != NEW && row.attempts == 0 && from < at && at <= to
        });
        if is_reopened || (row.is_open() && row.is_only_requested() && !snapshot.is_done(&row)) {
            continue;
        }
        if snapshot.is_done(&row) || row.kind == WorkKind::Continuous {
            changes.work.push((Transition::Remove, row));
            continue;
        }
        let objection = objection(&calendar.row, rules, &row, later_periods, snapshot.now);
        if row.is_open() {
            if objection.is_none()
                && !(rules.is_exhausted(&row) && (rules.backs_off() || !is_latest))
            {
                candidates.push(row);
                continue;
            }
            if snapshot.may_still_commit(&row) && snapshot.is_paused() {
                continue;
            }
            needs_lock |= snapshot.may_still_commit(&row);
            row.required = rules.is_required(&row);
            match objection.filter(|_| !rules.is_exhausted(&row)) {
                Some((cause, why)) => {
                    // Only required work keeps its row after a run that has cost no attempt.
                    let has_run = row.required && row.outcome.is_some() && cause != Retired;
                    let skip = Skip::of(&row, &why);
                    calendar.skip(Skip { is_given_up: skip.is_given_up || has_run, ..skip });
                    changes.pass_over(snapshot, row.clone(), cause);
                }
                None => changes.give_up(snapshot, row.clone()),
            }
        } else if row.version == NEW {
            changes.work.push((Transition::Add, row));
            continue;
        } else if (is_latest || row.cause == Some(Retired))
            && objection.is_none()
            && rules.reopens(&row)
        {
            candidates.push(row);
            continue;
        } else if row.state == WorkState::Dropped
            && !is_latest
            && !(row.is_dropped_failure() && Some(row.updated_at) == last_given_up)
        {
            changes.work.push((Transition::Remove, row.clone()));
        }
        // The status shows such work, and the job must be healthy once that is resolved.
        if let Some(at) =
            row.period_end.filter(|at| (row.attempts > 0 || row.required) && *at <= snapshot.now)
        {
            calendar.row.on_track_at = calendar.row.on_track_at.max(at);
        }
    }
    (candidates, needs_lock)
}

impl WorkRow {
    /// Half-done work continues until a retry fails that started after the next occurrence was due.
    /// The end of an attempt does not count, because one outage can last that long.
    fn continues_its_steps(&self, delay: i64) -> bool {
        let has_failed = !matches!(self.phase(), Phase::Waiting(Delay::None | Delay::Postponed));
        // An imported row may have no start time.
        let started_at = self.started_at.unwrap_or(self.updated_at);
        let is_late_retry = self.attempts > 1
            && self.times().is_some_and(|times| started_at >= times.next.saturating_add(delay));
        self.has_steps && self.is_open() && !(has_failed && is_late_retry)
    }

    /// It was given up, and the job's next success makes up for it.
    fn is_dropped_failure(&self) -> bool {
        self.state == WorkState::Dropped && matches!(self.cause, Some(GivenUp | TooLate))
    }
}

/// Why the schedule must not try this occurrence, after which `later_periods` have become due.
fn objection(
    job: &ScheduleRow,
    rules: Rules<'_>,
    row: &WorkRow,
    later_periods: Option<i64>,
    now: i64,
) -> Option<(UnfinishedCause, String)> {
    let (Some(times), Some(later_periods), true) =
        (row.times(), later_periods, row.has_valid_period())
    else {
        return Some((GivenUp, "it has no period".into()));
    };
    let delay = job.start_delay;
    if Some(times.at) > job.assigned_until && row.waits_until(delay, now).is_none() {
        return Some((GivenUp, "the clock was ahead when it was due".into()));
    }
    if row.continues_its_steps(delay) {
        return None;
    }
    // What is still open was due before the job was disabled, or was running when it was retired.
    if row.attempts == 0 && !row.is_open() && Some(times.at) < job.resumed_at {
        return Some((Retired, "an operator had retired the job".into()));
    }
    let is_next_due = times.next + delay <= now;
    let is_outdated = if times.is_empty() {
        is_next_due
    } else {
        // A period that got its row while the clock was ahead has a lower ordinal than the periods
        // before it. With a delay, it has not run then, and must still get its turn.
        later_periods > job.catch_up && (delay == 0 || is_next_due)
    };
    let commit_wait = rules.end_of_commit_wait(times, times.at).filter(|_| rules.is_standing());
    let due_at = commit_wait.unwrap_or(times.at + delay);
    let deadline = rules.policy.start_within.filter(|it| now - due_at > micros(*it));
    match (is_outdated, deadline) {
        // An interruption or a postponement costs no attempt, but its run may have had effects.
        (true, _) if row.attempts == 0 && row.outcome.is_none() => Some((Missed, MISSED.into())),
        (true, _) => Some((GivenUp, "it had not succeeded when a later one was due".into())),
        (_, Some(limit)) => Some((TooLate, format!("`start_within` ({limit:?}) has passed"))),
        _ => None,
    }
}

/// Starts one of the candidates, and stores the others.
fn choose(
    calendar: &Calendar<'_>,
    rules: Rules<'_>,
    schedule: &Schedule,
    mut candidates: Vec<WorkRow>,
    stores_first: bool,
    changes: &mut Changes,
) -> Step {
    let Calendar { snapshot, now, row: job, .. } = calendar;
    let due_at = |row: &WorkRow| rules.due_at(snapshot, row);
    let attempted = Vec::from_iter(candidates.extract_if(.., |row| rules.is_attempted(row)));
    // Half-done work goes first. Then the fewest attempts do, so that a failure blocks nothing.
    // `run_due` ends a job's turn with an occurrence that is newer than the call, so that is last.
    candidates.order_by_key(|row| {
        let is_resumed =
            row.continues_its_steps(job.start_delay) && row.phase().delay() != Delay::Postponed;
        (
            due_at(row),
            rules.is_after_pass_start(row, *now),
            !is_resumed,
            row.attempts,
            row.period_end,
        )
    });
    let is_due = candidates.first().is_some_and(|row| due_at(row) <= *now);
    let chosen = (is_due && !stores_first && !snapshot.is_paused()).then(|| candidates.remove(0));
    // A scheduler stores each period when it ends. Other callers need to know when it can start.
    let next_ready_at = job.next_due_at.map(|at| rules.ready_at(schedule, at));
    let next = if rules.is_scheduler() { next_ready_at } else { job.next_start() };
    let until = candidates.iter().map(due_at).chain(next).min();
    // During a pause, a period is missed when the delay of a later one ends.
    let delay_ends = candidates.iter().filter_map(|row| row.waits_until(job.start_delay, *now));
    let until_if_paused = delay_ends.chain(next_ready_at).min();
    candidates.extend(attempted);
    let has_retries = !candidates.is_empty();
    for row in candidates {
        if !row.is_open() && row.waits_until(job.start_delay, *now).is_some() {
            changes.reopen(row);
            continue;
        }
        let required = if row.is_open() { rules.is_required(&row) } else { row.required };
        changes.keep_waiting(snapshot, WorkRow { required, ..row });
    }
    let Some(row) = chosen else {
        let latest = snapshot.own_work().find(|row| row.ordinal == Some(job.ordinal));
        let done = job.last_key.as_ref().and_then(|key| snapshot.completion(key));
        let why = match done {
            _ if is_due && stores_first => return Step::Again,
            _ if is_due => return Step::paused(snapshot, until_if_paused),
            _ if has_retries => Idle::NotDue,
            Some(done) => Idle::Done(done.clone()),
            None if latest.is_some() => Idle::GivenUp,
            None => Idle::NotDue,
        };
        return Step::Wait { until, why };
    };
    let is_behind = job.overdue_at.is_some() || Some(&row.work_key) != job.last_key.as_ref();
    let passed = changes.work.iter().filter(|it| it.0 == Transition::PassOver).map(|it| &it.1);
    let dropped = snapshot.own_work().chain(passed).filter(|it| it.is_dropped_failure());
    let made_up = dropped.map(|it| it.work_key.clone()).collect();
    let has_other_work = !(snapshot.work.is_empty() && changes.work.is_empty());
    let has_correction = job.early_from.is_some() || job.newer_schedule.is_some();
    let is_on_time = !(is_behind || has_other_work || has_correction)
        && calendar.skips.is_empty()
        && snapshot.other_names.is_empty();
    let row = rules.attempt(row, *now);
    let next_due = until.filter(|at| at > now);
    Step::Start(Start { row, next_due, is_behind, made_up, is_on_time }.into())
}
