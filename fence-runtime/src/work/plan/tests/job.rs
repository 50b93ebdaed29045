//! Builds the history of a job on one lease, and describes what the planner does next.

use std::time::Duration;

use super::{
    policy,
    stored::{LEASE, Stored, unit},
    table::{MINUTE, show, time},
};
use crate::{
    base::model::{
        completion::Completion,
        run_end::outcome::POSTPONED,
        status_names::{RequestKind, UnfinishedCause},
        work::Work,
    },
    lease::state::job_names::Neighbour,
    work::plan::{
        Idle, Plan, Step,
        amend::{Amendment, amend},
        continuous::plan_continuous,
        request::request_key,
        rows::{JobState, WorkKind, WorkRow, WorkState},
        rules::{Caller, Rules},
        schedule::plan_schedule,
        snapshot::Snapshot,
        unit::{plan_request, plan_unit},
    },
};

const TTL: i64 = 30 * MINUTE;

pub(super) fn minutes(count: u64) -> Duration {
    Duration::from_mins(count)
}

pub(super) fn hours(count: u64) -> Duration {
    Duration::from_hours(count)
}

/// A required job that is due each day at this hour.
pub(super) fn daily_at(hour: u64) -> Work {
    Work::every(hours(24), hours(hour)).ignores_period().required(true)
}

pub(super) fn required() -> Work {
    daily_at(0)
}

pub(super) fn optional() -> Work {
    required().required(false)
}

pub(super) fn payout() -> Work {
    Work::once("payout")
}

/// A job that has never been planned, on Sunday at 00:00. Its default name is `bill`.
pub(super) fn new(work: Work) -> Job {
    Job {
        work,
        caller: Caller::Scheduler,
        deployed_at: time("Sun"),
        neighbours: Vec::new(),
        awaits_lists: false,
        stored: Stored { now: time("Sun"), ..Stored::default() },
    }
}

/// A job that has run on time until Monday at 03:00. At midnight, it has completed `Sun..Mon`.
pub(super) fn healthy(work: Work) -> Job {
    let mut job = new(work).succeeds();
    while job.stored.now < time("Mon 03:00") {
        job.stored.now += 60 * MINUTE;
        job = job.succeeds();
    }
    job
}

/// A job whose first attempt has failed on Tuesday at 00:00. Its period is `Mon..Tue`.
pub(super) fn failing(work: Work) -> Job {
    healthy(work).at("Tue").fails()
}

pub(super) struct Job {
    work: Work,
    caller: Caller,
    deployed_at: i64,
    neighbours: Vec<Neighbour>,
    awaits_lists: bool,
    stored: Stored,
}

/// The service and its clock. None of these makes a plan.
impl Job {
    pub(super) fn at(mut self, now: &str) -> Self {
        self.stored.now = time(now);
        self
    }

    pub(super) fn deploy(self, work: Work) -> Self {
        Self { work, deployed_at: self.stored.now, ..self }
    }

    pub(super) fn seconds_later(mut self, seconds: i64) -> Self {
        self.stored.now += seconds * MINUTE / 60;
        self
    }

    pub(super) fn by(self, caller: Caller) -> Self {
        Self { caller, ..self }
    }

    /// The process has another job on the lease.
    pub(super) fn beside(self, name: &str) -> Self {
        Self { neighbours: vec![Neighbour { name: name.into(), ..Neighbour::default() }], ..self }
    }

    pub(super) fn while_lists_load(self) -> Self {
        Self { awaits_lists: true, ..self }
    }

    /// Keeps only the newest completion record.
    pub(super) fn pruned(mut self) -> Self {
        self.stored.completions = Vec::from_iter(self.stored.completions.pop());
        self
    }
}

/// Runs.
impl Job {
    /// Does all that is due.
    pub(super) fn succeeds(mut self) -> Self {
        self.events();
        self
    }

    /// Starts an attempt that never reports its end. Its lease expires after 30 minutes.
    pub(super) fn hangs(mut self) -> Self {
        let mut events = Vec::new();
        assert!(self.start(&mut events), "nothing starts: {events:?}");
        self
    }

    pub(super) fn fails(self) -> Self {
        self.hangs().release(|row| {
            row.outcome = Some("failed".into());
            if row.is_exhausted(row.max_attempts) {
                give_up(row);
            }
        })
    }

    pub(super) fn fails_after_a_step(self) -> Self {
        self.fails().edit(|row| {
            row.has_steps = true;
            row.required = true;
        })
    }

    /// The job calls `ctx.give_up`.
    pub(super) fn gives_up(self) -> Self {
        self.hangs().release(|row| {
            row.max_attempts = Some(0);
            give_up(row);
        })
    }

    pub(super) fn postpones_until(self, end: &str) -> Self {
        let delay = time(end) - self.stored.now;
        self.hangs().release(|row| {
            row.outcome = Some(POSTPONED.into());
            row.attempts -= 1;
            row.backoff = Some(delay);
            row.retry_at = Some(time(end));
        })
    }

    fn release(mut self, end: impl FnOnce(&mut WorkRow)) -> Self {
        self.stored.lease.until = 0;
        self.edit(|row| row.state = WorkState::Waiting).edit(end)
    }

    /// Changes the work row that was written last.
    fn edit(mut self, change: impl FnOnce(&mut WorkRow)) -> Self {
        change(self.stored.work.last_mut().expect("a work row"));
        self
    }
}

fn give_up(row: &mut WorkRow) {
    row.state = row.closed_state();
    row.cause = Some(UnfinishedCause::GivenUp);
    row.request_id = None;
}

/// An operator's commands. Those for one unit of work apply to the row that was written last.
impl Job {
    pub(super) fn paused(mut self) -> Self {
        self.stored.lease.is_paused = true;
        self
    }

    pub(super) fn dismissed(self) -> Self {
        self.edit(|row| row.state = WorkState::Dismissed)
    }

    pub(super) fn cancelled(self) -> Self {
        self.dismissed().edit(|row| row.cause = Some(UnfinishedCause::Cancelled))
    }

    pub(super) fn retried(self) -> Self {
        let now = self.stored.now;
        self.edit(|row| {
            *row = WorkRow {
                state: WorkState::Waiting,
                forgiven_attempts: row.attempts,
                backoff: None,
                retry_at: Some(now),
                ..row.clone().requested(Some("1".into()), RequestKind::Retry, "why", now)
            };
        })
    }

    /// Requests an extra run, with the key `request/1`.
    pub(super) fn triggered(mut self) -> Self {
        let now = self.stored.now;
        let row = self.stored.schedules[0].work(WorkKind::Extra, &request_key("1"), now);
        let row = row.requested(Some("1".into()), RequestKind::Trigger, "why", now);
        self.stored.work.push(WorkRow { version: 1, ..row });
        self
    }

    /// `fence retire LEASE`, while nothing is due.
    pub(super) fn retired(mut self) -> Self {
        self.stored.schedules[0].state = JobState::Retired;
        self.stored.schedules[0].retired_at = Some(self.stored.now);
        self
    }

    /// `fence retire --job bill`, while nothing is due.
    pub(super) fn retired_by_name(mut self) -> Self {
        self.stored.schedules[0].retired_name = Some("bill".into());
        self.retired()
    }
}

/// Plans.
impl Job {
    pub(super) fn snapshot(&self, with_details: bool) -> Snapshot {
        self.stored.read(&policy(&self.work).job, with_details)
    }

    pub(super) fn leaves_its_list(mut self) -> Self {
        self.leave();
        self
    }

    pub(super) fn leave(&mut self) -> Vec<String> {
        self.stored.apply(amend(&self.snapshot(true), "bill", &Amendment::Leave).changes)
    }

    /// What happens until the job has to wait, if all its runs succeed.
    pub(super) fn events(&mut self) -> Vec<String> {
        let mut events = Vec::new();
        while self.start(&mut events) && !policy(&self.work).is_continuous {
            let key = self.stored.work.pop().unwrap().completion_key;
            self.stored.completions.push(Completion { key, token: 1, done_at: self.stored.now });
            self.stored.lease.until = 0;
            assert!(events.len() < 50, "the job never waits: {events:?}");
        }
        events
    }

    /// Plans until an attempt starts, or the job has to wait. Returns whether one has started.
    fn start(&mut self, events: &mut Vec<String>) -> bool {
        for _ in 0..5 {
            let mut plan = self.plan(&self.snapshot(false));
            if matches!(plan.step, Step::ReadDetails) {
                plan = self.plan(&self.snapshot(true));
            }
            events.extend(self.stored.apply(plan.changes));
            events.extend(describe(&plan.step));
            match plan.step {
                Step::Again => continue,
                Step::Start(start) => self.acquire(start.row),
                _ => return false,
            }
            return true;
        }
        panic!("the job is planned for ever: {events:?}");
    }

    fn acquire(&mut self, row: WorkRow) {
        let Stored { now, lease, work, .. } = &mut self.stored;
        lease.token += 1;
        lease.owner = lease.token.to_string();
        lease.until = *now + TTL;
        work.retain(|it| it.work_key != row.work_key);
        work.push(WorkRow { owner_token: Some(lease.owner.clone()), version: 1, ..row });
    }

    fn plan(&self, snapshot: &Snapshot) -> Plan {
        let policy = policy(&self.work);
        let is_scheduler = self.caller == Caller::Scheduler;
        let rules = Rules {
            caller: self.caller,
            listed_at: is_scheduler.then_some(self.deployed_at),
            neighbours: &self.neighbours,
            awaits_lists: self.awaits_lists,
            ..super::rules(&policy, snapshot)
        };
        let request = snapshot.work.iter().find_map(|row| row.request_id.as_ref());
        let payout = WorkRow::new(LEASE, &policy.job, WorkKind::Once, "payout", snapshot.now);
        match (request, &policy.schedule) {
            _ if policy.is_continuous => plan_continuous(snapshot, rules),
            (Some(id), _) if is_scheduler => plan_request(snapshot, rules, id),
            (_, Some(schedule)) => plan_schedule(snapshot, rules, schedule),
            (_, None) => plan_unit(snapshot, rules, payout),
        }
    }
}

fn describe(step: &Step) -> Option<String> {
    Some(match step {
        Step::Start(start) => {
            let unit = unit(&start.row);
            match (start.row.counted_attempts(), start.row.max_attempts) {
                (1, None) => format!("runs {unit}"),
                (attempt, None) => format!("runs {unit} (attempt {attempt})"),
                (attempt, Some(limit)) => format!("runs {unit} (attempt {attempt} of {limit})"),
            }
        }
        Step::Wait { until: Some(until), .. } => format!("waits until {}", show(*until)),
        Step::Wait { why: Idle::Done(_), .. } => "is done".into(),
        Step::Wait { why: Idle::GivenUp, .. } => "stays closed".into(),
        Step::Wait { why: Idle::NotDue, .. } => "waits".into(),
        Step::Confirm => "checks the lease".into(),
        Step::Paused { .. } => "is paused".into(),
        Step::AwaitLists => "waits for the lists".into(),
        Step::Fail(error) => format!("fails with {:?}", error.kind()),
        Step::NameInUse(_) => "is rejected".into(),
        Step::Wait { why: Idle::Disabled, .. } => "is disabled".into(),
        Step::Again | Step::ReadDetails => return None,
    })
}
