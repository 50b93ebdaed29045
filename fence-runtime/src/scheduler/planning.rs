//! Plans a batch of jobs and requests, and turns each plan into an [`Outcome`] for the core.

use std::{mem::replace, num::NonZeroI64, sync::Arc};

use tokio::time::Instant;
use tracing::{debug, info};

use super::{
    TARGET,
    core::{Event, JobId, Key, Obstacle, Outcome, ToPlan},
    event_loop::{EventLoop, Response},
    finished::{Ending, Listing},
    source::Body,
};
use crate::{
    base::error::Error,
    db::Dialect,
    lease::state::shared::{Advice, FenceState, is_contention, is_lost_response},
    work::{
        job_spec::{JobSpec, Scheduling},
        plan::{
            Idle, Plan, Step,
            amend::Amendment,
            attempt::Attempt,
            memory::Memory,
            snapshot::{LeaseState, Snapshot},
        },
        start::can_batch,
        tracking::decide,
    },
};

type Decision = (Snapshot, Plan);

/// The job that was made for one plan of a key, and for the run that may follow.
pub(super) struct Candidate<'a> {
    pub(super) key: Key,
    pub(super) job: JobSpec,
    pub(super) body: Body<'a>,
    is_new: bool,
    /// What its plan was made from, if nothing was read.
    pub(super) memory: Option<Memory>,
}

/// A candidate that has work to start.
pub(super) struct Planned<'a> {
    pub(super) candidate: Candidate<'a>,
    /// The attempt and the lease's state, if a batch can acquire it.
    pub(super) batched: Option<(Arc<Attempt>, LeaseState)>,
    pub(super) planned_at: Instant,
}

/// The result of one batch.
pub(super) struct Plans<'a> {
    candidates: Vec<Candidate<'a>>,
    /// One for each candidate.
    decisions: Result<Vec<Decision>, Error>,
    /// The keys whose job could not be made.
    rejected: Vec<Key>,
}

impl<'a> EventLoop<'a> {
    pub(super) fn plan(&mut self, batch: Vec<ToPlan>) {
        let mut candidates = Vec::new();
        let mut rejected = Vec::new();
        for ToPlan { key, is_new } in batch {
            match self.make_candidate(&key, is_new) {
                Some(candidate) => candidates.push(candidate),
                None => rejected.push(key),
            }
        }
        let remembered = Vec::from_iter(candidates.iter_mut().map(|it| self.plan_from_memory(it)));
        let shared = self.shared.clone();
        self.queries.push(Box::pin(async move {
            let unread = candidates.iter().filter(|it| it.memory.is_none());
            let unread = Vec::from_iter(unread.map(|it| &it.job));
            let read = decide_apart(&shared, &unread).await;
            let decisions = read.map(|read| fill_gaps(remembered, read));
            Response::Planned(Plans { candidates, decisions, rejected })
        }));
    }

    /// Reports the error if the job is invalid.
    fn make_candidate(&mut self, key: &Key, is_new: bool) -> Option<Candidate<'a>> {
        let id = key.job();
        let awaits_lists = !self.catalog.older_lists(&id).is_empty();
        let item = self.catalog.items.get_mut(&id)?;
        let now = NonZeroI64::new(self.clock.now().database);
        item.listed_at = item.listed_at.or(now);
        let memory = item.memory.take().filter(|_| !is_new && key.request().is_none());
        match item.factory.make(&self.shared, &self.reporting) {
            Ok((mut job, body)) => {
                // The option can change before a reload notices that.
                if replace(&mut item.is_disabled, job.policy.is_disabled) != item.is_disabled {
                    item.listed_at = now;
                }
                job.scheduling = Scheduling {
                    request: key.request().cloned(),
                    paused_name: self.polling.paused_name(&id.name),
                    listed_at: item.listed_at.map(NonZeroI64::get),
                    pass: self.pass.as_ref().map(|pass| pass.of_job(&id)),
                    awaits_lists,
                    is_registered: !is_new,
                };
                Some(Candidate { key: key.clone(), job, body, is_new, memory })
            }
            Err(error) => {
                let is_required = matches!(item.factory.misconfigured(), Some((_, true)));
                let rejection = Amendment::Reject { error: error.to_string(), is_required };
                self.catalog.amendments.insert(id, rejection);
                self.report_rejection(key, &error);
                None
            }
        }
    }

    /// Plans a run without a read. Only a batch's acquire can confirm such a plan.
    pub(super) fn plan_from_memory(&self, candidate: &mut Candidate<'a>) -> Option<Decision> {
        let memory = candidate.memory.take()?;
        let (snapshot, plan) =
            candidate.job.plan_from_memory(&memory, self.clock.now().database)?;
        if !can_batch(&self.shared, &candidate.job, snapshot.lease.as_ref()?) {
            return None;
        }
        candidate.memory = Some(memory);
        Some((snapshot, plan))
    }

    pub(super) fn planned(&mut self, Plans { candidates, decisions, rejected }: Plans<'a>) {
        let rejected = rejected.into_iter().map(|key| (key, Outcome::Blocked(Obstacle::Rejected)));
        let mut outcomes = Vec::from_iter(rejected);
        match decisions {
            Ok(decisions) => {
                for (candidate, decision) in candidates.into_iter().zip(decisions) {
                    outcomes.push((candidate.key.clone(), self.accept(candidate, decision)));
                }
            }
            Err(error) => {
                self.report_outage(&error);
                outcomes.extend(candidates.into_iter().map(|it| (it.key, Outcome::Failed)));
            }
        }
        for (key, outcome) in &outcomes {
            if *outcome == Outcome::Failed {
                self.reports.failed_keys.insert(key.clone());
            } else if *outcome == Outcome::Blocked(Obstacle::Rejected) {
                // An invalid job would keep the outage open forever.
                self.reports.failed_keys.remove(key);
            }
        }
        self.notify(Event::Planned(outcomes));
    }

    /// Keeps a plan that has work to start, and reports any other.
    fn accept(&mut self, candidate: Candidate<'a>, (mut snapshot, plan): Decision) -> Outcome {
        let Candidate { key, job, .. } = &candidate;
        if let Some(pass) = &mut self.pass {
            pass.note_due(key, job.due_work(&snapshot, &plan.step));
        }
        if job.policy.schedule.is_some() && !job.policy.is_disabled {
            self.live_names.note(&key.job(), job.rules(), &snapshot);
        }
        if let Key::Job(id) = key {
            // A pass does not reload its lists.
            let listing =
                if self.pass.is_some() { Listing::StaysListed } else { Listing::NotReloaded };
            self.catalog.note_ending(id, Ending::of_plan(&snapshot, &plan.step), listing);
        }
        // A poll may have found a pause while the plan was in flight.
        let polled_pause = self.polling.paused_name(&job.policy.job);
        snapshot.paused_name = snapshot.paused_name.or(polled_pause);
        let outcome = outcome_of(&candidate, &snapshot, &plan.step);
        if let Outcome::Held(..) = outcome {
            debug!(target: TARGET, lease = %key.job().lease, "lease contended");
            self.report_earlier_holder(key, &snapshot);
        } else if outcome == Outcome::Start && job.settings.generation.is_some() {
            // Such a job also tries to acquire a lease that is held.
            self.report_earlier_holder(key, &snapshot);
        }
        if !matches!(outcome, Outcome::Start | Outcome::TakeOver) {
            self.note_idle_plan(key, job, plan.step, &snapshot);
            return outcome;
        }
        let batched = self.for_batch(job, (snapshot, plan));
        let planned_at = Instant::now();
        self.planned.insert(key.clone(), Planned { candidate, batched, planned_at });
        outcome
    }

    /// See [`Planned::batched`].
    pub(super) fn for_batch(
        &self,
        job: &JobSpec,
        (snapshot, plan): Decision,
    ) -> Option<(Arc<Attempt>, LeaseState)> {
        let Step::Start(start) = plan.step else { return None };
        let lease = snapshot.lease.as_ref().filter(|lease| can_batch(&self.shared, job, lease))?;
        Some((job.attempt(*start, plan.changes, &snapshot), lease.clone()))
    }

    fn note_idle_plan(&mut self, key: &Key, job: &JobSpec, step: Step, snapshot: &Snapshot) {
        let id = key.job();
        let lease = &id.lease;
        if job.policy.is_disabled && self.shared.warns_of(Advice::Disabled, &id.name) {
            info!(target: TARGET, %lease, job = &*id.name, "not starting a disabled job");
        }
        match step {
            Step::Wait { until, .. } | Step::Paused { name: Some(_), until } => {
                // If the estimate stayed ahead, the key would be planned in a tight loop.
                if until.is_some_and(|until| until <= self.clock.now().database) {
                    self.set_clock(snapshot.now, Instant::now());
                }
                if key.request().is_none() {
                    self.catalog.clear_reports(&id);
                }
            }
            // No poll reports the pause of a lease.
            Step::Paused { name: None, .. } => {
                if key.request().is_none() && !self.core.was_blocked(key) {
                    let job = &*id.name;
                    info!(target: TARGET, %lease, job, "not started: the lease is paused");
                }
            }
            Step::Fail(error) => self.report_rejection(key, &error.of_lease(lease)),
            Step::NameInUse(error) => {
                // The row of a bound name belongs to the other job, so it cannot show the error.
                let note = if snapshot.is_bound() { " (former name)" } else { "" };
                let shown = JobId::of_schedule(lease, &format!("{}{note}", id.name));
                let is_required = job.policy.required && !snapshot.is_bound();
                let rejection = Amendment::Reject { error: error.to_string(), is_required };
                self.catalog.amendments.insert(shown, rejection);
                self.report_rejection(key, &error.of_lease(lease));
            }
            Step::AwaitLists => {
                self.reload_older_lists(&id);
                self.report_unloaded_list(key);
            }
            Step::Start(_) | Step::Confirm | Step::Again | Step::ReadDetails => {}
        }
    }
}

fn outcome_of(candidate: &Candidate<'_>, snapshot: &Snapshot, step: &Step) -> Outcome {
    let has_generation = candidate.job.settings.generation.is_some();
    let expiry = snapshot.lease.as_ref().map_or(0, |lease| lease.until);
    let is_held = expiry > snapshot.now;
    let is_running = snapshot.work.iter().any(|row| snapshot.is_running(row));
    let has_request_ended = candidate.key.request().is_some_and(|request| {
        snapshot.work.iter().all(|row| row.request_id.as_ref() != Some(&request.id))
    });
    match step {
        Step::Fail(_) | Step::NameInUse(_) | Step::AwaitLists => {
            Outcome::Blocked(Obstacle::Rejected)
        }
        Step::Paused { name: Some(name), until } => {
            Outcome::JobPaused { name: name.clone(), next_due: *until }
        }
        Step::Paused { name: None, .. } => Outcome::Blocked(Obstacle::Paused),
        // Another replica may carry it out.
        Step::Wait { why: Idle::Disabled, .. } if candidate.key.request().is_some() => {
            Outcome::Blocked(Obstacle::Paused)
        }
        Step::Start(_) | Step::Confirm if snapshot.is_paused() => {
            Outcome::Blocked(Obstacle::Paused)
        }
        // Also with nothing due: the acquire records the generation, which stops older replicas.
        _ if has_generation && candidate.is_new && !candidate.job.policy.is_disabled => {
            Outcome::TakeOver
        }
        // Only the acquire knows whether the holder has an older generation.
        Step::Start(_) | Step::Confirm if has_generation || !is_held => Outcome::Start,
        Step::Confirm if is_running => Outcome::Held(Obstacle::RunningElsewhere, expiry),
        Step::Start(_) | Step::Confirm => Outcome::Held(Obstacle::HeldElsewhere, expiry),
        Step::Wait { until, .. } => until.map_or(Outcome::Done, Outcome::Sleep),
        Step::Again if has_request_ended => Outcome::Done,
        Step::Again | Step::ReadDetails => Outcome::Outdated,
    }
}

/// Puts the decisions that needed a read between those from memory.
fn fill_gaps(remembered: Vec<Option<Decision>>, read: Vec<Decision>) -> Vec<Decision> {
    let mut read = read.into_iter();
    remembered.into_iter().filter_map(|decision| decision.or_else(|| read.next())).collect()
}

/// Whether the server has rejected the query itself, so that a retry would fail too.
pub(super) fn is_rejection(dialect: Dialect, error: &Error) -> bool {
    matches!(error.as_sqlx(), Some(sqlx::Error::Database(_)))
        && !is_contention(dialect, error)
        && !is_lost_response(dialect, error)
}

/// If the server rejects a batch, plans its jobs one by one: the cause may be one job's name.
async fn decide_apart(shared: &FenceState, jobs: &[&JobSpec]) -> Result<Vec<Decision>, Error> {
    let dialect = shared.dialect();
    if jobs.is_empty() {
        return Ok(Vec::new());
    }
    match decide(shared, jobs, &[]).await {
        Err(error) if is_rejection(dialect, &error) => {}
        decisions => return decisions,
    }
    let mut decisions = Vec::with_capacity(jobs.len());
    for job in jobs {
        match decide(shared, &[job], &[]).await {
            Err(error) if is_rejection(dialect, &error) => {
                decisions.push((Snapshot::default(), Step::Fail(error).into()))
            }
            decision => decisions.extend(decision?),
        }
    }
    Ok(decisions)
}
