//! A job's checked settings, and the attempt that follows from a plan for it.

use std::{sync::Arc, time::Duration};

pub(crate) use crate::work::plan::rules::Caller;
use crate::{
    base::{
        error::Error,
        model::{
            lease::{LeaseName, Settings},
            micros::micros,
            run_info::RunInfo,
            status_names::RequestKind,
            work::{Policy, Work, WorkQuery},
        },
        telemetry::{Telemetry, reporting::Reporting},
    },
    lease::{
        fenced_pool,
        state::{job_names::Neighbour, name_cache::Pinned, shared::FenceState},
    },
    work::plan::{
        DueWork, Idle, Plan, Start, Step,
        attempt::{Attempt, RowState},
        changes::Changes,
        continuous::plan_continuous,
        disabled::plan_disabled,
        memory::Memory,
        request::RunRequest,
        rows::{WorkKind, WorkRow},
        rules::{InPass, Rules},
        schedule::{due_occurrences, plan_schedule},
        snapshot::{Snapshot, Target},
        unit::{plan_request, plan_unit},
    },
};

/// A job's validated declaration: all that is needed to plan and start it, without its type.
#[derive(Clone)]
pub(crate) struct JobSpec {
    pub(crate) name: LeaseName,
    pub(crate) settings: Settings,
    pub(crate) path: &'static str,
    /// `None` for `cron` too, whose key comes from a plan.
    pub(crate) work: Option<WorkQuery>,
    pub(crate) policy: Policy,
    pub(crate) caller: Caller,
    pub(crate) reporting: Reporting,
    pub(crate) telemetry: Telemetry,
    pub(crate) scheduling: Scheduling,
    neighbours: Vec<Neighbour>,
    history: Option<Duration>,
    _pinned: Arc<Pinned>,
}

/// What a scheduler knows about a job beyond its settings. The default is for any other caller.
#[derive(Clone, Default)]
pub(crate) struct Scheduling {
    /// The request that this run carries out.
    pub(crate) request: Option<Arc<RunRequest>>,
    /// The name under which a scheduler's poll has found the job paused.
    pub(crate) paused_name: Option<String>,
    /// Since when a scheduler has had the job with this schedule.
    pub(crate) listed_at: Option<i64>,
    pub(crate) pass: Option<InPass>,
    /// A list of its scheduler has not loaded since the job was added.
    pub(crate) awaits_lists: bool,
    /// Its scheduler has planned it with these settings before.
    pub(crate) is_registered: bool,
}

impl JobSpec {
    pub(crate) fn of_parts(
        shared: &FenceState,
        name: LeaseName,
        settings: Settings,
        path: &'static str,
        work: Work,
        caller: Caller,
    ) -> Result<Self, Error> {
        if settings.fenced_pool {
            fenced_pool::supported(shared).map_err(|error| error.of_lease(&name))?;
        }
        if let Some(rule) = work.rule() {
            shared.seen.check_work(&name, rule, path)?;
        }
        let mut policy = work.policy(path).map_err(|error| error.of_lease(&name))?;
        policy.has_unique_name |= caller == Caller::Scheduler;
        // A scheduler can have the `once` items of two jobs with one name at the same time.
        let may_be_edit = caller != Caller::Scheduler || !work.is_once();
        shared.seen.check_schedule(&name, &policy, path, may_be_edit)?;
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
            reporting: Reporting { hook: shared.hooks().first().cloned(), ..Reporting::default() },
            telemetry: shared.telemetry.clone(),
            scheduling: Scheduling::default(),
            history,
        })
    }

    /// Without a hook of its own, the run keeps that of the fence's first scheduler.
    pub(crate) fn reported(mut self, reporting: Reporting) -> Self {
        let hook = reporting.hook.clone().or(self.reporting.hook);
        self.reporting = Reporting { hook, ..reporting };
        self
    }

    /// The key of `once` work, and how long its completion record is kept.
    pub(super) fn once(&self) -> Option<(&Arc<str>, Option<Duration>)> {
        self.work.as_ref().map(|work| (&work.key, work.kept))
    }

    /// Whether only the caller can make sure that this work runs later, if it does not start now.
    pub(super) fn depends_on_caller(&self) -> bool {
        self.caller == Caller::Run && self.once().is_some() && self.policy.required
    }

    /// The work row of a run that no schedule has made due.
    fn unscheduled_row(&self, now: i64) -> WorkRow {
        let (lease, job) = (self.name.as_str(), &*self.policy.job);
        match self.once() {
            Some((key, kept)) => WorkRow {
                retention: kept.map(micros),
                ..WorkRow::new(lease, job, WorkKind::Once, key, now)
            },
            None => WorkRow::new(lease, job, WorkKind::Plain, &WorkRow::plain_key(job), now),
        }
    }

    /// What a plan for this job reads.
    pub(crate) fn target(&self) -> Target {
        let has_schedule = self.policy.schedule.is_some() || self.policy.is_continuous;
        let key = self.scheduling.request.as_ref().map(|request| request.work_key.clone());
        Target {
            lease: self.name.clone(),
            job: self.policy.job.clone(),
            key: key.or_else(|| (!has_schedule).then(|| self.unscheduled_row(0).work_key.into())),
            // The names of a schedule are bound to it.
            renamed_from: if has_schedule { Vec::new() } else { self.policy.renamed_from.clone() },
            declares_rename: !self.policy.renamed_from.is_empty(),
        }
    }

    pub(crate) fn rules(&self) -> Rules<'_> {
        Rules {
            policy: &self.policy,
            caller: self.caller,
            max_runtime: self.settings.max_runtime,
            has_time_limit: self.settings.has_time_limit(),
            listed_at: self.scheduling.listed_at,
            pass: self.scheduling.pass.as_ref(),
            neighbours: &self.neighbours,
            awaits_lists: self.scheduling.awaits_lists,
            is_registered: self.scheduling.is_registered,
        }
    }

    pub(crate) fn plan(&self, snapshot: &mut Snapshot) -> Plan {
        snapshot.paused_name = self.scheduling.paused_name.clone().or(snapshot.paused_name.take());
        let rules = self.rules();
        let has_row = self.policy.schedule.is_some() || self.policy.is_continuous;
        match (&self.scheduling.request, &self.policy.schedule) {
            (None, _) if self.policy.is_disabled && has_row => plan_disabled(snapshot, rules),
            _ if self.policy.is_disabled => Step::Wait { until: None, why: Idle::Disabled }.into(),
            (Some(request), _) => plan_request(snapshot, rules, &request.id),
            (None, Some(schedule)) => plan_schedule(snapshot, rules, schedule),
            (None, None) if self.policy.is_continuous => plan_continuous(snapshot, rules),
            (None, None) => plan_unit(snapshot, rules, self.unscheduled_row(snapshot.now)),
        }
    }

    /// The work that is due by this plan, whether or not it can start.
    pub(crate) fn due_work(&self, snapshot: &Snapshot, step: &Step) -> Vec<DueWork> {
        // Any other plan has stored and counted what it skips.
        let is_unsaved = matches!(step, Step::Start(_) | Step::Confirm);
        match (step, self.target().key, &self.policy.schedule) {
            (Step::Wait { .. }, ..) | (_, None, None) => Vec::new(),
            (_, Some(key), _) => vec![DueWork { key: key.to_string(), units: 1 }],
            (Step::Fail(_) | Step::NameInUse(_) | Step::AwaitLists, ..) => Vec::new(),
            (_, None, Some(schedule)) => {
                due_occurrences(snapshot, self.rules(), schedule, is_unsaved)
            }
        }
    }

    /// The plan for the next period, if the job needs no other. `now` is an estimate.
    pub(crate) fn plan_from_memory(&self, memory: &Memory, now: i64) -> Option<(Snapshot, Plan)> {
        let mut snapshot = memory.snapshot(self.name.as_str(), self.rules(), now)?;
        let plan = self.plan(&mut snapshot);
        plan.needs_no_read().then_some((snapshot, plan))
    }

    pub(crate) fn attempt(&self, start: Start, changes: Changes, read: &Snapshot) -> Arc<Attempt> {
        let occurrence = self.policy.schedule.as_ref().zip(start.row.period_end);
        let ready_at = occurrence.map_or(0, |(schedule, at)| self.rules().ready_at(schedule, at));
        Attempt::planned(start, changes, read, ready_at, self.policy.delay, self.history).into()
    }

    /// An attempt that no plan has made.
    pub(super) fn unplanned_attempt(&self, row_state: RowState) -> Arc<Attempt> {
        Attempt::unplanned(row_state, self.unscheduled_row(0), self.history).into()
    }

    /// The completion record that an acquire checks and a success writes.
    pub(super) fn query(&self, attempt: Option<&Attempt>) -> Option<WorkQuery> {
        match attempt.filter(|_| self.policy.schedule.is_some()).map(|it| (it.row_state, it.row()))
        {
            None | Some((RowState::Unplanned, _)) => self.work.clone(),
            Some((RowState::Void, _)) => None,
            Some((RowState::New | RowState::Stored, row)) => Some(WorkQuery {
                key: row.completion_key.as_str().into(),
                kept: row.retention.map(|micros| Duration::from_micros(micros.unsigned_abs())),
            }),
        }
    }

    /// `attempts` is the count in the work row.
    pub(super) fn info(&self, attempt: Option<&Attempt>, attempts: Option<i64>) -> RunInfo {
        let row = attempt.map(Attempt::row);
        let work_key = row.and_then(WorkRow::public_key).map(Arc::<str>::from);
        let times = self.policy.schedule.as_ref().zip(row.and_then(WorkRow::times));
        let period = times.map(|(schedule, times)| schedule.period(times));
        #[cfg(feature = "cron")]
        let period = period.map(|period| {
            let previous_key = row.and_then(|row| row.previous_key.as_deref());
            let schedule = row.and_then(|row| row.schedule.as_deref());
            period.keep_local_times(previous_key, work_key.as_deref(), schedule)
        });
        let number = attempts.filter(|_| row.is_some());
        let is_first_try = row.is_some_and(|row| {
            row.counted_attempts() == 1
                && (row.kind != WorkKind::Once || row.first_due_at.is_none())
        });
        let rerun = row.filter(|row| row.request_kind == Some(RequestKind::Rerun));
        let bound_names = attempt.into_iter().flat_map(|it| &it.other_names);
        RunInfo {
            job: self.policy.job.clone(),
            other_names: bound_names.chain(&self.policy.renamed_from).cloned().collect(),
            work_key,
            attempt: number.map(|number| number.try_into().unwrap_or(u32::MAX)),
            period: period.or_else(|| self.policy.fixed_period.clone()),
            backoff_after_progress: (!is_first_try).then(|| self.rules().backoff(1)),
            is_continuous: self.policy.is_continuous,
            rerun_id: rerun.and_then(|row| row.request_id.clone()),
        }
    }
}
