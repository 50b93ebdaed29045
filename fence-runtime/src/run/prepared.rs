//! A job's checked settings, and the attempt that follows from a plan for it.

use std::{sync::Arc, time::Duration};

use crate::{
    backend::Backend,
    error::Error,
    job::FencedJob,
    limits::PERIODS_KEPT,
    model::{
        lease::{Lease, LeaseName, Settings},
        period::Times,
        status_names::RequestKind,
        work::{Key, Policy, Required, Work, WorkQuery},
    },
    plan::{
        Chosen, Plan, Rules, Update,
        attempt::{Attempt, Planned, RunInfo},
        plan_continuous, plan_schedule,
        request::Request,
        snapshot::{Snapshot, State, StateKey, Unit},
        unit,
    },
    state::{name_cache::Pinned, shared::Shared},
};

/// How often a request is tried, unless the job has `max_attempts`.
const REQUEST_ATTEMPTS: i64 = 3;

/// What starts a run. It decides whether the run waits for the job's backoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    Run,
    Repeat,
    Scheduler,
}

#[derive(Clone)]
pub(crate) struct Prepared {
    pub(crate) name: LeaseName,
    pub(crate) settings: Settings,
    pub(crate) path: &'static str,
    /// `None` for `cron` too, whose key comes from a plan.
    pub(crate) work: Option<WorkQuery>,
    pub(crate) policy: Policy,
    pub(crate) caller: Caller,
    /// With its occurrence, unless it is for an extra run.
    pub(crate) request: Option<(Request, Option<Chosen>)>,
    /// Since when a scheduler has had the job with this schedule.
    pub(crate) listed_at: Option<i64>,
    /// No other job on the lease has its name.
    pub(super) has_own_name: bool,
    neighbours: Vec<Arc<str>>,
    history: Option<Duration>,
    _pinned: Arc<Pinned>,
}

impl Prepared {
    pub(crate) fn new<DB: Backend, J: FencedJob<Db = DB>>(
        shared: &Shared<DB>,
        job: &J,
        lease: &J::Lease,
        caller: Caller,
    ) -> Result<Self, Error> {
        let (name, path) = (lease.lease_name()?, job.name());
        shared.seen.check_type::<J::Lease>(&name)?;
        let settings = Settings::new(job.options(), lease, shared.default_ttl)?;
        Self::of_parts(shared, name, settings, path, job.work(), caller)
    }

    pub(crate) fn of_parts<DB: Backend>(
        shared: &Shared<DB>,
        name: LeaseName,
        settings: Settings,
        path: &'static str,
        work: Work,
        caller: Caller,
    ) -> Result<Self, Error> {
        if let Some(rule) = work.rule() {
            shared.seen.check_work(&name, rule, path)?;
        }
        let mut policy = work.policy(path).map_err(|error| error.of_lease(&name))?;
        policy.needs_state |= caller == Caller::Scheduler;
        let has_own_name = shared.seen.check_schedule(&name, &policy, path)?;
        let work = work.query(shared.done_kept).map_err(|error| error.of_lease(&name))?;
        let history = shared.history;
        Ok(Self {
            neighbours: shared.seen.neighbours(&name, &policy.job),
            _pinned: shared.seen.pin(&name).into(),
            name,
            settings,
            path,
            work,
            policy,
            caller,
            request: None,
            listed_at: None,
            has_own_name,
            history,
        })
    }

    /// The work key, if it does not depend on the clock.
    fn fixed_key(&self) -> Option<Arc<str>> {
        match (&self.request, &self.work) {
            (Some((request, _)), _) => Some(request.work_key.clone()),
            (None, Some(WorkQuery { key: Key::Named(key), .. })) => Some(key.clone()),
            _ => None,
        }
    }

    pub(crate) fn state_key(&self) -> StateKey {
        match (&self.request, self.policy.schedule.is_some() || self.policy.is_continuous) {
            (Some((request, _)), _) => request.state_key(),
            (None, true) => StateKey { unit: Unit::Schedule, ..self.unit_key() },
            (None, false) => self.unit_key(),
        }
    }

    fn unit_key(&self) -> StateKey {
        let unit = Unit::Work(self.fixed_key().unwrap_or_default().to_string());
        StateKey { lease: self.name.clone(), job: self.policy.job.clone(), unit }
    }

    fn has_backoff(&self) -> bool {
        self.caller == Caller::Scheduler || self.policy.retry.is_set()
    }

    fn rules(&self) -> Rules<'_> {
        let max_attempts = self.policy.retry.max_attempts().map(i64::from);
        Rules {
            policy: &self.policy,
            max_attempts: match &self.request {
                Some((_, None)) => Some(1),
                Some(_) => max_attempts.or(Some(REQUEST_ATTEMPTS)),
                None => max_attempts,
            },
            backs_off: self.caller != Caller::Run && self.has_backoff(),
            is_repeated: self.caller == Caller::Repeat,
            has_max_runtime: self.settings.max_runtime.is_some(),
            listed_at: self.listed_at,
            neighbours: &self.neighbours,
        }
    }

    pub(crate) fn plan(&self, snapshot: &Snapshot) -> Result<Plan, Error> {
        let (rules, key) = (self.rules(), self.fixed_key().unwrap_or_default());
        let plan = match (&self.request, &self.policy.schedule) {
            (None, Some(schedule)) => plan_schedule(snapshot, rules, schedule),
            (None, None) if self.policy.is_continuous => plan_continuous(snapshot, rules),
            (None, None) if self.caller == Caller::Scheduler => {
                Ok(unit::plan_item(snapshot, rules, &key))
            }
            (None, None) if !key.is_empty() => Ok(unit::plan_once(snapshot, rules, &key)),
            _ => Ok(unit::plan(snapshot, rules, &key)),
        };
        plan.map_err(|error| error.of_lease(&self.name))
    }

    /// For a job that only needs its history row.
    pub(super) fn unplanned_attempt(&self) -> Attempt {
        let (update, history) = (unit::options(&self.policy), self.history);
        Attempt { update, history, ..Attempt::unplanned(self.unit_key(), self.fixed_key()) }
    }

    /// For [`Step::Confirm`](crate::plan::Step::Confirm). No row has its revision.
    pub(super) fn void_attempt(&self) -> Attempt {
        let revision = "none".to_owned();
        let planned = Planned { revision, number: 0, max_attempts: None, backoff: Duration::ZERO };
        let unplanned = self.unplanned_attempt();
        Attempt { state: self.state_key(), planned: Some(planned), done_key: None, ..unplanned }
    }

    pub(crate) fn attempt(
        &self,
        snapshot: &Snapshot,
        update: Update,
        number: i64,
        occurrence: Option<Chosen>,
    ) -> Attempt {
        let state = self.state_key();
        let forgiven =
            unit::forgiven(snapshot).filter(|_| state.unit != Unit::Schedule).unwrap_or(0);
        let planned = Some(Planned {
            revision: snapshot.revision(),
            number,
            max_attempts: self.rules().max_attempts.map(|most| most.saturating_add(forgiven)),
            backoff: if self.has_backoff() {
                self.policy.retry.delay(number.saturating_sub(forgiven))
            } else {
                Duration::ZERO
            },
        });
        let has_steps = snapshot.state.as_ref().is_some_and(State::has_steps);
        let mut attempt = Attempt { state, planned, update, has_steps, ..self.unplanned_attempt() };
        if let Some(Chosen { key, .. }) = &occurrence {
            attempt.work_key = Some(key.as_str().into());
            (attempt.done_key, attempt.occurrence) = (attempt.work_key.clone(), occurrence);
        }
        if let Some((request, occurrence)) = self.request.clone() {
            if request.repeats {
                attempt.done_key = Some(attempt.state.unit.to_string().into());
            }
            (attempt.request, attempt.occurrence) = (Some(request), occurrence);
        }
        attempt
    }

    /// The completion record that an acquire checks and a success writes.
    pub(super) fn query(&self, attempt: Option<&Attempt>) -> Option<WorkQuery> {
        let Some(Attempt { planned: Some(_), done_key, occurrence, .. }) =
            attempt.filter(|_| self.policy.schedule.is_some())
        else {
            return self.work.clone();
        };
        let length = occurrence.as_ref().map_or(0, |it| it.times.next.abs_diff(it.times.at));
        let (key, kept) = (done_key.as_ref()?, PERIODS_KEPT.max(Duration::from_micros(length) * 2));
        Some(WorkQuery { key: Key::Named(key.clone()), kept: Some(kept) })
    }

    /// `done_key` is the key that the database used.
    pub(super) fn info(
        &self,
        attempt: Option<&Attempt>,
        number: Option<i64>,
        done_key: Option<Arc<str>>,
    ) -> RunInfo {
        let work_key = self.fixed_key().or(done_key);
        let (request, occurrence) =
            (self.request.as_ref().map(|it| &it.0), attempt.and_then(|it| it.occurrence.as_ref()));
        let period = self.policy.schedule.as_ref().and_then(|schedule| {
            // Without the state table, plain `every` has only the calendar.
            let by_calendar = || Some(schedule.times(schedule.find(work_key.as_ref()?)?.at));
            let times: Times = occurrence.map(|it| it.times).or_else(by_calendar)?;
            Some(schedule.period(times))
        });
        #[cfg(feature = "cron")]
        let period = period.map(|period| {
            let previous_key = occurrence.and_then(|it| it.previous_key.as_deref());
            period.keep_local_times(previous_key, work_key.as_deref())
        });
        RunInfo {
            job: self.policy.job.clone(),
            work_key,
            attempt: number.map(|number| number.try_into().unwrap_or(u32::MAX)),
            may_need_required: period.is_some() && self.policy.required == Required::Unset,
            period: period.or_else(|| self.policy.fixed_period.clone()),
            rerun_id: request.filter(|it| it.kind == RequestKind::Rerun).map(|it| it.id.clone()),
        }
    }
}
