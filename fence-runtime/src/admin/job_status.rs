//! Describes the schedules and the work of one lease.

use super::{
    Health, JobStatus, Request, StepStatus, WorkAction,
    values::{at, clean},
};
use crate::{
    admin::sql::{
        conflicts::Conflict,
        health::Clock,
        status::{JOBS_LISTED, Judged, ShownWork},
        steps::StepRow,
    },
    base::{
        model::{
            delay,
            run_end::outcome::{POSTPONED, SUCCEEDED},
        },
        order::Order,
        text::{command, excerpt},
    },
    work::plan::{
        phase::Delay,
        rows::{JobState, ScheduleRow, WorkRow},
    },
};

const STALLED: &str = "never finishing: it keeps failing or being postponed";
const UNSTABLE: &str = "unstable: it runs again after a failure, and counts as up after a minute";
const PAUSING: &str = "pausing: its run has not stopped yet";
const WAITING: &str = "postponed: the job has asked to continue later";

/// The rows of a lease.
#[derive(Default)]
pub(super) struct Jobs {
    pub(super) schedules: Vec<Judged<ScheduleRow>>,
    pub(super) work: Vec<ShownWork>,
    pub(super) requests: Vec<WorkRow>,
    pub(super) conflicts: Vec<Conflict>,
    pub(super) steps: Vec<StepRow>,
    /// The lease or everything is paused.
    pub(super) is_paused: bool,
    /// Why the lease itself is overdue. No job on it can start then.
    pub(super) lease_cause: Option<String>,
}

fn count(number: i64) -> u64 {
    number.try_into().unwrap_or(0)
}

impl Jobs {
    pub(super) fn paused_name(&self) -> Option<&String> {
        let of_work = self.work.iter().filter_map(|it| it.work.paused_name.as_ref());
        self.schedules.iter().filter_map(|it| it.paused_name.as_ref()).chain(of_work).next()
    }

    /// The most urgent schedules, then the other work; and how many are left out.
    pub(super) fn statuses(&self, clock: &Clock, is_held: bool) -> (Vec<JobStatus>, u64) {
        let mut all =
            Vec::from_iter(self.schedules.iter().map(|it| self.of_schedule(it, clock, is_held)));
        all.order_by(|a, b| (a.health, &a.job).cmp(&(b.health, &b.job)));
        all.truncate(JOBS_LISTED);
        all.order_by(|a, b| a.job.cmp(&b.job));
        let apart = self.work.iter().filter(|it| it.is_apart);
        let total = self.schedules.len() as u64 + apart.clone().next().map_or(0, |it| it.of_lease);
        all.extend(apart.map(|it| self.of_work(it, is_held)));
        let omitted = total.saturating_sub(all.len() as u64);
        (all, omitted)
    }

    fn pausing(&self, shown: &ShownWork) -> Option<String> {
        let is_paused = self.is_paused || shown.work.paused_name.is_some();
        (shown.is_running && is_paused).then(|| PAUSING.into())
    }

    fn of_work(&self, shown: &ShownWork, is_held: bool) -> JobStatus {
        let ShownWork { work: Judged { row, health, obstacle, .. }, outcome, .. } = shown;
        let cause = match (row.units, *health) {
            (units @ 2.., _) => {
                let last = row.last_key.as_deref().unwrap_or_default();
                Some(format!("unfinished: {units} periods from {} through {last}", row.work_key))
            }
            _ if shown.is_listed => Some(format!("unfinished: {}", row.work_key)),
            (_, Health::Overdue) if self.lease_cause.is_some() => self.lease_cause.clone(),
            (_, Health::Overdue) if shown.is_hung => {
                Some("hung: its run has lasted too long".into())
            }
            (_, Health::Overdue) if shown.is_stalled => Some(STALLED.into()),
            (_, Health::Overdue) => Some(not_started(is_held).into()),
            _ if row.phase().delay() == Delay::Postponed => Some(WAITING.into()),
            _ => None,
        };
        let key = row.public_key().map(str::to_owned);
        let step = self.steps.iter().find(|step| Some(&step.work_key) == key.as_ref());
        let is_given_up = shown.is_exhausted || (*health == Health::GivenUp && row.cause.is_some());
        let has_effect = |action: &WorkAction| shown.unit().is_affected_by(*action);
        // `trigger` and `retire` act on a schedule as a whole, which has an entry of its own.
        let is_for_unit = |action: &WorkAction| {
            row.schedule_id.is_none() || !matches!(action, WorkAction::Trigger | WorkAction::Retire)
        };
        JobStatus {
            job: row.job.clone(),
            health: *health,
            cause: self.pausing(shown).or(cause).map(clean),
            schedule: None,
            request_id: row.request_id.clone(),
            retired: false,
            disabled: false,
            running: shown.is_running,
            next_run: None,
            attempts: count(row.attempts),
            max_attempts: row.last_allowed_attempt().map(count),
            next_retry: shown.retry_at.filter(|_| row.owner_token.is_some()).map(at),
            last_error: outcome.clone().filter(|it| it != SUCCEEDED && it != POSTPONED).map(clean),
            last_step: step.map(StepStatus::read),
            backlog: 0,
            skipped: None,
            given_up: is_given_up.then(|| key.clone().unwrap_or_default()),
            work_key: key.filter(|_| row.units == 1),
            obstacle: *obstacle,
            accepts_trigger: false,
            actions: WorkAction::ALL
                .iter()
                .copied()
                .filter(has_effect)
                .filter(is_for_unit)
                .collect(),
            unfinished: if shown.is_listed { count(row.units) } else { 0 },
            requests: Vec::new(),
            is_paused: self.is_paused || shown.work.paused_name.is_some(),
            first_key: (row.units > 1).then(|| row.work_key.clone()),
        }
    }

    fn of_schedule(&self, judged: &Judged<ScheduleRow>, clock: &Clock, is_held: bool) -> JobStatus {
        let Judged { row: job, obstacle, .. } = judged;
        let is_latest = |it: &ShownWork| it.is_latest;
        let all = self.work.iter().filter(|it| it.work.row.schedule_id == Some(job.schedule_id));
        // The latest occurrence also has an entry of its own if it is listed.
        let is_current =
            |it: &ShownWork| is_latest(it) && it.work.row.attempts > 0 && !job.is_retired();
        let own = Vec::from_iter(all.clone().filter(|it| !it.is_apart || is_current(it)));
        let attempted = own.iter().filter(|it| it.work.row.owner_token.is_some());
        let latest = attempted.max_by_key(|it| (it.is_running, it.work.row.updated_at)).copied();
        let is_other = |it: &&&ShownWork| latest.is_none_or(|latest| !std::ptr::eq(**it, latest));
        let backlog = own
            .iter()
            .filter(is_other)
            .filter(|it| it.work.row.ordinal.is_some() && it.retry_at.is_some());
        let next_run = backlog
            .clone()
            .filter_map(|it| it.retry_at)
            .chain(job.next_start())
            .chain(job.overdue_at)
            .min();
        let health = own.iter().map(|it| it.work.health).fold(judged.health, Health::min);
        let given_up = own
            .iter()
            .filter(|it| it.work.health == Health::GivenUp)
            .max_by_key(|it| it.work.row.updated_at);
        let has_periods = !job.is_continuous() && !job.is_retired();
        let is_due = job.next_start().is_some_and(|at| at <= clock.now)
            || all.clone().any(|it| it.unit().is_affected_by(WorkAction::Trigger));
        let requests = self.requests.iter().filter(|it| it.schedule_id == Some(job.schedule_id));
        let attempt = latest.map(|it| self.of_work(it, is_held));
        let waiting = all.clone().filter(|it| it.waits_until.is_some()).map(|it| &it.work.row);
        let latest_key = match waiting.min_by_key(|row| row.period_end) {
            Some(row) => &row.previous_key,
            None => &job.last_key,
        };
        // The latest occurrence has run if it has left no work row, and was not skipped.
        let done_key = latest_key
            .clone()
            .filter(|_| !all.clone().any(is_latest) && *latest_key != job.skipped_key);
        let conflict = self.conflicts.iter().find(|it| it.schedule_id == job.schedule_id);
        let conflict = conflict.filter(|_| !job.is_retired()).map(Conflict::describe);
        let has_conflict = conflict.is_some();
        // Work that was given up is more urgent, and must not hide that the job no longer starts.
        let is_overdue = judged.health == Health::Overdue
            || own.iter().any(|it| it.work.health == Health::Overdue);
        let is_held_up = is_overdue && job.error.is_none();
        let cause = conflict
            .or_else(|| self.lease_cause.clone().filter(|_| is_held_up))
            .or_else(|| cause(job, is_overdue, (latest, &own), next_run, clock, is_held));
        let cause = latest.and_then(|it| self.pausing(it)).or(cause);
        let is_running = attempt.as_ref().is_some_and(|it| it.running);
        let has_extra_runs = has_periods && !job.required;
        let accepts_trigger = obstacle.is_none() && !is_running && (has_extra_runs || is_due);
        let is_retried =
            latest.and_then(|it| it.retry_at).is_some_and(|at| at >= clock.overdue_before);
        let is_in_use = is_running || is_retried || has_conflict;
        let is_late = judged.health <= Health::Failing || health == Health::Overdue;
        let has_dropped_work =
            own.iter().any(|it| it.work.health == Health::GivenUp && !it.is_listed);
        let accepts_retire = !job.is_retired() && ((is_late && !is_in_use) || has_dropped_work);
        let mut actions = attempt.as_ref().map_or(vec![WorkAction::Pause], |it| it.actions.clone());
        actions.extend(accepts_trigger.then_some(WorkAction::Trigger));
        actions.extend(accepts_retire.then_some(WorkAction::Retire));
        actions.sort();
        JobStatus {
            job: job.job.clone(),
            health,
            cause: cause.map(|cause| clean(cause) + &after_repair(job)),
            schedule: describe_schedule(job).map(clean),
            request_id: None,
            retired: job.is_retired() && !job.is_disabled(),
            disabled: job.is_disabled(),
            running: is_running,
            next_run: next_run.filter(|_| has_periods).map(at),
            work_key: attempt.as_ref().map_or(done_key, |it| it.work_key.clone()),
            attempts: attempt.as_ref().map_or(0, |it| it.attempts),
            max_attempts: attempt
                .as_ref()
                .map_or(job.max_attempts.map(count), |it| it.max_attempts),
            next_retry: attempt.as_ref().and_then(|it| it.next_retry).filter(|_| !job.is_retired()),
            last_error: attempt.as_ref().and_then(|it| it.last_error.clone()),
            last_step: attempt.and_then(|it| it.last_step),
            backlog: backlog.filter(|it| it.work.row.attempts > 0).count() as u64,
            skipped: job.skipped_key.clone(),
            given_up: given_up.map(|it| it.work.row.work_key.clone()),
            obstacle: *obstacle,
            accepts_trigger,
            actions,
            unfinished: own
                .iter()
                .filter(|it| it.is_listed)
                .map(|it| count(it.work.row.units))
                .sum(),
            requests: requests.map(Request::read).collect(),
            is_paused: self.is_paused || judged.paused_name.is_some(),
            first_key: None,
        }
    }
}

impl Conflict {
    pub(super) fn describe(&self) -> String {
        let [one, other] = self.names.each_ref().map(|name| excerpt(name, 100));
        format!(
            "conflict: `{one}` and `{other}` are both in use, and each gets only some of the \
             periods. If they are one job, add `renamed_from`. Otherwise give one of them another \
             lease and a new `starts`. `fence dismiss` closes a conflict that is fixed"
        )
    }
}

/// A job that has never had a valid schedule may be gone after its repair, or have another name or
/// lease. No replica then knows its row.
fn after_repair(job: &ScheduleRow) -> String {
    if job.state != JobState::Rejected || job.schedule.is_some() {
        return String::new();
    }
    let retire = command::action("retire", &[&job.lease_name], Some(("job", &job.job)));
    format!(". If this entry stays after the fix, remove it with {retire}")
}

/// See [`JobStatus::schedule`].
fn describe_schedule(job: &ScheduleRow) -> Option<String> {
    if let Some(error) = &job.error {
        return Some(format!("invalid: {error}"));
    }
    let schedule = job.schedule.clone()?;
    Some(match job.start_delay {
        0 => schedule,
        micros => format!("{schedule} delay {}", delay::describe(micros)),
    })
}

fn not_started(is_held: bool) -> &'static str {
    match is_held {
        true => "waiting for its lease, which another run holds",
        false => "not started: no replica has started the due run. Check the replicas' log",
    }
}

/// See [`JobStatus::cause`]. `latest` is the work of the schedule's latest attempt, and `own` all
/// that the schedule tries.
fn cause(
    job: &ScheduleRow,
    is_overdue: bool,
    (latest, own): (Option<&ShownWork>, &[&ShownWork]),
    next_run: Option<i64>,
    clock: &Clock,
    is_held: bool,
) -> Option<String> {
    let delay = job.delay.clone().filter(|_| next_run.is_some_and(|at| at < clock.now));
    let has = |test: fn(&ShownWork) -> bool| latest.is_some_and(test);
    let is_retried = latest.and_then(|it| it.retry_at).is_some_and(|at| at >= clock.overdue_before);
    // A request also makes work due, but only a replica plans the next period.
    let is_planned = job.next_start().is_none_or(|at| at >= clock.overdue_before);
    Some(match &job.error {
        _ if job.is_disabled() => "disabled: its option `enabled` is false".into(),
        _ if job.is_retired() => "retired: no replica schedules it".into(),
        Some(error) => format!("rejected: {error}"),
        _ if !is_overdue => {
            let is_postponed = has(|it| it.work.row.phase().delay() == Delay::Postponed);
            return delay.or_else(|| is_postponed.then(|| WAITING.into()));
        }
        _ if own.iter().any(|it| it.is_stalled) => STALLED.into(),
        _ if job.is_continuous() && has(|it| it.is_running) => UNSTABLE.into(),
        _ if job.is_continuous() && !is_held => {
            match is_retried || has(|it| it.work.row.attempts > 1) {
                true => "not started: it keeps failing".into(),
                false => "not started: no replica runs the continuous job".into(),
            }
        }
        _ if has(|it| it.is_hung) => {
            "hung: its run has lasted too long, and has no `max_runtime` or `progress_timeout`"
                .into()
        }
        _ if has(|it| it.is_running) || (is_retried && is_planned && delay.is_none()) => {
            "never finishing: two occurrences have passed without a success".into()
        }
        _ => delay.filter(|_| !is_held).unwrap_or_else(|| not_started(is_held).into()),
    })
}
