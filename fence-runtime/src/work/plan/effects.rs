//! Which of an operator's actions has an effect on which work, and what to use otherwise.
//!
//! The test `actions` performs every cell of the tables in `tests/tests/simulation/actions.md`, and
//! compares the result with this file.

use super::{
    phase::{Delay, Phase},
    rows::{WorkKind, WorkRow},
    snapshot::Snapshot,
};
use crate::base::{
    model::{
        delay,
        status_names::{
            UnfinishedCause,
            WorkAction::{self, Cancel, Dismiss, Pause, Rerun, Retire, Retry, Revoke, Trigger},
        },
    },
    text::{command, quoted, sentence},
};

/// A work row, with what its lease and its schedule add.
#[derive(Clone, Copy)]
pub(crate) struct Unit<'a> {
    pub(crate) row: &'a WorkRow,
    pub(crate) phase: Phase,
    /// `fence unfinished` shows it.
    pub(crate) is_listed: bool,
    /// Its backoff or its postponement has not ended yet.
    pub(crate) is_delayed: bool,
    /// The end of its job's option `delay`, if that has not passed.
    pub(crate) waits_until: Option<i64>,
    /// It is its schedule's latest occurrence whose delay has passed.
    pub(crate) is_latest: bool,
}

impl Unit<'_> {
    /// The table of actions and phases.
    pub(crate) fn is_affected_by(self, action: WorkAction) -> bool {
        use Phase::{Cancelled, Dismissed, Done, Lost, Refused, Running, Stopped, Waiting};
        use WorkKind::{Conflict, Continuous, Extra, Occurrence, Once, Plain};
        let row = self.row;
        match (action, row.kind, self.phase) {
            (Pause, ..) => true,
            (Revoke, _, phase) => phase == Running,
            (Dismiss, _, phase) => self.is_listed && phase != Running,
            (_, Conflict, _) => false,
            (Trigger | Retry | Rerun, ..) if self.waits_until.is_some() => false,

            (Trigger, Continuous, phase) => phase != Running,
            (Trigger, Occurrence, Waiting(_) | Lost(_) | Stopped | Refused) => {
                self.is_latest && !self.needs_key()
            }

            (Retry, Continuous | Plain, _) | (Retry, _, Running | Done) => false,
            // Each period of such a range needs a retry of its own.
            (Retry, ..) if self.needs_key() && row.units > 1 => false,
            (Retry, _, Cancelled) => true,
            (Retry, _, Dismissed(_)) => row.has_steps,
            (Retry, ..) => {
                self.is_delayed || (self.is_listed && self.has_scheduler() && !self.is_requested())
            }

            (Rerun, Occurrence, Stopped | Refused | Done) => true,
            (Rerun, Occurrence, Dismissed(_) | Cancelled) => !row.has_steps,
            (Rerun, Occurrence, Waiting(_) | Lost(_)) => {
                let has_run = row.attempts > 0 || row.cause.is_some() || row.ordinal.is_none();
                has_run && (self.is_delayed || !self.is_requested())
            }

            (Cancel, Once | Occurrence | Extra, phase) => {
                row.units == 1 && !matches!(phase, Cancelled | Done)
            }

            (Retire, Occurrence | Extra | Continuous, _) => true,
            (Retire, Once | Plain, Waiting(_) | Lost(_) | Stopped | Refused) => {
                !row.has_steps && !self.is_retired()
            }

            (Trigger | Rerun | Cancel | Retire, ..) => false,
        }
    }

    /// The phase of the work, and the command that does what an operator wants with `action`.
    pub(crate) fn advice(self, action: WorkAction) -> String {
        let subject = match self.row.public_key() {
            Some(key) => format!("the work {}", quoted(key, 190)),
            None => format!("the job {}", quoted(&self.row.job, 100)),
        };
        if let (Trigger | Retry | Rerun, Some(time)) = (action, self.waits_until) {
            return format!("{subject} {}", delay::refusal(time, self.phase.is_open()));
        }
        let is_closed = matches!(self.phase, Phase::Cancelled | Phase::Dismissed(_));
        let why = if is_closed { " See the history for who closed it, and why." } else { "" };
        format!("{subject} is {}.{why} {}", self.word(), self.command(action))
    }

    pub(crate) fn command(self, action: WorkAction) -> String {
        let is_closed = self.phase == Phase::Cancelled
            || (action == Dismiss && matches!(self.phase, Phase::Dismissed(_)));
        match action {
            Cancel | Dismiss if is_closed => "It needs no further action".into(),
            Trigger | Retry | Rerun => self.how_to_start(),
            Cancel | Dismiss | Retire | Pause | Revoke => self.how_to_stop(),
        }
    }

    fn word(self) -> &'static str {
        match self.phase {
            Phase::Running => "running",
            Phase::Done => "done",
            Phase::Cancelled => "cancelled",
            Phase::Dismissed(_) => "dismissed",
            _ if self.is_listed => "unfinished",
            _ if self.is_retired() => "retired",
            Phase::Stopped | Phase::Refused => "given up",
            Phase::Waiting(Delay::Postponed) if self.is_delayed => "postponed",
            _ if self.waits_until.is_some() => "not due until its `delay` ends",
            _ if self.is_delayed => "failing",
            Phase::Waiting(_) | Phase::Lost(_) => "due",
        }
    }

    fn how_to_start(self) -> String {
        let WorkRow { kind, lease_name, work_key, required, .. } = self.row;
        let start = |action| self.suggest("To start it", action);
        let afresh = || {
            let rerun = command::action("rerun --afresh", &[lease_name, work_key], None);
            format!("To start it, use {rerun}")
        };
        match self.phase {
            Phase::Running => self.suggest("If it hangs", Revoke),
            _ if *kind == WorkKind::Conflict => {
                "Another job has used its key, so only `fence dismiss` closes it. If that job has \
                 completed the key, `fence rerun` runs the period: give it `--job`, and the key up \
                 to its slash"
                    .into()
            }
            Phase::Done if *kind == WorkKind::Occurrence => self.suggest("To repeat it", Rerun),
            Phase::Done if *kind == WorkKind::Once => {
                "Only a new key lets the service `run` it again".into()
            }
            // The next period replaces such work, so a command with its key is soon outdated.
            _ if !required && self.is_affected_by(Trigger) => start(Trigger),
            _ if self.is_affected_by(Retry) => start(Retry),
            _ if self.is_affected_by(Trigger) => start(Trigger),
            _ if self.is_affected_by(Rerun) => start(Rerun),
            Phase::Dismissed(Delay::Postponed) if *kind == WorkKind::Once => afresh(),
            _ if *kind == WorkKind::Plain || !self.has_scheduler() => {
                "Only the service can start it, with `run`".into()
            }
            phase if phase.is_open() => {
                let status = command::command("status", &[lease_name], "");
                format!("If no replica starts it, see {status}")
            }
            _ if *kind == WorkKind::Once => afresh(),
            _ => self.suggest("For another run", Trigger),
        }
    }

    fn how_to_stop(self) -> String {
        match self.phase {
            _ if self.is_affected_by(Dismiss) => self.suggest("To close it", Dismiss),
            phase if (phase.is_open() || self.is_retired()) && self.is_affected_by(Cancel) => {
                self.suggest("To stop it for good", Cancel)
            }
            Phase::Stopped | Phase::Refused if self.is_affected_by(Retire) => {
                self.suggest("To stop reporting it", Retire)
            }
            _ => self.suggest("To keep every job on its lease from starting", Pause),
        }
    }

    /// A sentence with the whole command for this work.
    fn suggest(self, purpose: &str, action: WorkAction) -> String {
        let WorkRow { lease_name, work_key, job, schedule_id, .. } = self.row;
        // The lease may have other schedules.
        let job = schedule_id.map(|_| ("job", job.as_str()));
        let verb = action.as_str();
        let command = match action {
            Pause | Revoke => command::action(verb, &[lease_name], None),
            Trigger | Retire => command::action(verb, &[lease_name], job),
            Retry => command::action(verb, &[lease_name], Some(("key", work_key))),
            Rerun => command::action(verb, &[lease_name, work_key], job),
            Cancel | Dismiss => command::action(verb, &[lease_name, work_key], None),
        };
        format!("{purpose}, use {command}")
    }

    pub(crate) fn needs_key(self) -> bool {
        self.row.cause == Some(UnfinishedCause::WhileRetired) && !self.is_requested()
    }

    /// `retire` has taken this `once` work out of the status. It can still run.
    fn is_retired(self) -> bool {
        self.row.kind == WorkKind::Once && self.phase == Phase::Stopped && self.row.cause.is_none()
    }

    fn is_requested(self) -> bool {
        self.row.request_id.is_some()
    }

    fn has_scheduler(self) -> bool {
        self.row.schedule_id.is_some() || self.row.has_scheduler
    }
}

impl Snapshot {
    /// For a caller of `run` whose job has nothing to do `until` then.
    pub(crate) fn advice_on_waiting(
        &self,
        has_schedule: bool,
        until: Option<i64>,
    ) -> Option<String> {
        let advice = |unit: Unit<'_>| sentence(&unit.advice(Retry));
        if !has_schedule {
            return self.work.first().map(|row| advice(self.unit(row)));
        }
        let scheduled = self.schedule.as_ref().filter(|it| it.has_scheduler);
        let mut units = self.own_work().map(|row| self.unit(row));
        let Some(unit) =
            units.find(|it| it.phase.is_open() || (it.is_latest && it.phase != Phase::Done))
        else {
            let mut advice = format!(
                "That is at {}. In a test, run a chosen period with `testing::occurrence`",
                delay::format_time(until?)
            );
            if let Some(job) = scheduled.filter(|it| !it.required) {
                let trigger =
                    command::action("trigger", &[&job.lease_name], Some(("job", &job.job)));
                advice += &format!(". For an extra run now, use {trigger}");
            }
            return Some(advice);
        };
        // Only a scheduler carries out a request, but any request ends a postponement.
        if scheduled.is_some() || unit.is_delayed || unit.waits_until.is_some() {
            return Some(advice(unit));
        }
        Some(format!("Its latest period is {}", unit.word()))
    }

    /// Work that is listed only because of its age, and has no `cause` yet, counts as waiting here.
    pub(crate) fn unit<'a>(&self, row: &'a WorkRow) -> Unit<'a> {
        let phase = self.phase(row);
        let is_waiting = matches!(phase, Phase::Waiting(_) | Phase::Lost(_));
        let is_closed = matches!(phase, Phase::Dismissed(_) | Phase::Cancelled | Phase::Done);
        Unit {
            row,
            phase,
            is_listed: row.required && row.cause.is_some() && !is_closed,
            is_delayed: is_waiting && self.retry_at(row) > self.now,
            waits_until: self.waits_until(row),
            is_latest: self.latest_due_key() == Some(&row.work_key),
        }
    }
}
