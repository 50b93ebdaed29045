//! Acquires the leases of the keys that have got a slot, and runs their jobs.

use std::{collections::VecDeque, time::Duration};

use futures_util::FutureExt;
use tokio::time::{Instant, sleep_until};

use super::{
    core::{BATCH, Event, Key, Obstacle, Outcome},
    event_loop::{EventLoop, Response},
    finished::{Ending, Listing},
    planning::{Candidate, Planned},
};
use crate::{
    base::{error::Error, model::micros::micros},
    db::{Dialect, Identity},
    lease::{
        acquire::batch::{BatchResponse, Startable},
        run_error::{NotStarted, RunError},
        state::{
            active_run::{Holding, Run},
            shared::{CountedRun, is_lost_response},
            workers::WorkersBehind,
        },
    },
    work::{
        job_spec::JobSpec,
        plan::memory::Memory,
        run_work::RunWork,
        start::{self, acquire_batch},
    },
};

/// The most batches in flight. Keys that get a slot meanwhile form the next one.
/// On MySQL, one batch at a time saved 6 % of a job's CPU time, but lost a fifth of the throughput
/// behind a network delay.
const BATCHES_IN_FLIGHT: usize = 2;
/// How long a plan may wait for a slot. After that it is made again.
const PLAN_LIFETIME: Duration = Duration::from_secs(1);
/// The longest time for which a key that has a slot waits for others to join its batch.
const LONGEST_FILL: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Batches<'a> {
    waiting: VecDeque<Planned<'a>>,
    /// When the next batch stops filling, if it has begun to.
    fills_until: Option<Instant>,
    in_flight: usize,
}

/// A run that has ended.
pub(super) struct Ran {
    key: Key,
    run: Identity,
    outcome: Outcome,
    /// The job, if the run has completed its work.
    completed: Option<Box<JobSpec>>,
}

impl<'a> EventLoop<'a> {
    pub(super) fn acquire(&mut self, key: Key, may_batch: bool) {
        match self.planned.remove(&key) {
            Some(planned) if may_batch => self.batches.waiting.push_back(planned),
            Some(planned) => self.acquire_alone(planned.candidate),
            None => self.withdraw(key),
        }
    }

    fn withdraw(&mut self, key: Key) {
        self.runs.push(Box::pin(async { Response::Withdrawn(key) }));
    }

    pub(super) fn send_batches(&mut self) {
        while self.batches.in_flight < BATCHES_IN_FLIGHT
            && !self.batches.waiting.is_empty()
            && !self.lets_batch_fill()
        {
            self.send_batch();
        }
    }

    /// A larger batch costs less for each job. Waiting for it is free while further keys are ready
    /// to join, and more jobs queue for a connection than the batch would add. Those may belong
    /// to another scheduler, so at most a quarter of the slots waits.
    fn lets_batch_fill(&mut self) -> bool {
        let size = self.batches.waiting.len();
        let queued = self.shared.connections.queued_by_jobs();
        let wanted = BATCH.min(queued).min(self.core.concurrency() / 4);
        let has_lone_key = self.batches.waiting.iter().any(|it| it.batched.is_none());
        if size >= wanted || has_lone_key || !self.core.has_planned_key() {
            return false;
        }
        let now = Instant::now();
        let end = self.batches.fills_until.get_or_insert_with(|| {
            let end = now + LONGEST_FILL;
            self.queries.push(Box::pin(sleep_until(end).map(|()| Response::FillEnded)));
            end
        });
        now < *end
    }

    fn send_batch(&mut self) {
        self.batches.fills_until = None;
        let mut candidates = Vec::new();
        let mut batch = Vec::new();
        while batch.len() < BATCH
            && let Some(mut planned) = self.batches.waiting.pop_front()
        {
            if self.core.is_marked(&planned.candidate.key) {
                self.withdraw(planned.candidate.key);
            } else if let Some(startable) = self.startable(&mut planned) {
                batch.push(startable);
                candidates.push(planned.candidate);
            } else {
                self.acquire_alone(planned.candidate);
            }
        }
        if batch.is_empty() {
            return;
        }
        self.batches.in_flight += 1;
        let shared = self.shared.clone();
        self.runs.push(Box::pin(async move {
            Response::BatchAcquired(candidates, acquire_batch(&shared, batch).await)
        }));
    }

    /// `None` if a batch cannot acquire the lease, or the plan is old and a new one needs a read.
    fn startable(&self, planned: &mut Planned<'a>) -> Option<Startable> {
        let candidate = &mut planned.candidate;
        let (attempt, lease) = if planned.planned_at.elapsed() <= PLAN_LIFETIME {
            planned.batched.take()?
        } else if self.catalog.items.get(&candidate.key.job())?.is_delayed {
            return None;
        } else {
            let decision = self.plan_from_memory(candidate)?;
            self.for_batch(&candidate.job, decision)?
        };
        Some(start::startable(candidate.job.clone(), attempt, lease, self.clock.now().database))
    }

    /// This acquire plans the job again, and reports why it has not got the lease.
    fn acquire_alone(&mut self, mut candidate: Candidate<'a>) {
        candidate.job.scheduling.paused_name = self.polling.paused_name(&candidate.job.policy.job);
        let shared = self.shared.clone();
        self.runs.push(Box::pin(async move {
            let _counted = CountedRun::new(shared.clone());
            let acquired = start::acquire(&shared, &candidate.job).await;
            Response::Acquired(candidate.into(), acquired)
        }));
    }

    pub(super) fn batch_acquired(
        &mut self,
        candidates: Vec<Candidate<'a>>,
        held: Result<BatchResponse<Holding>, Error>,
    ) {
        self.batches.in_flight -= 1;
        match held {
            Ok(BatchResponse::Blocked) => {
                for candidate in candidates {
                    self.acquire_alone(candidate);
                }
            }
            Ok(BatchResponse::Acquired(held)) => {
                for (candidate, holding) in candidates.into_iter().zip(held) {
                    match holding {
                        Some(holding) => self.start_run(candidate, holding),
                        None => self.notify(Event::Ended(candidate.key, Outcome::Outdated)),
                    }
                }
            }
            Err(error) => {
                self.report_outage(&error);
                for candidate in candidates {
                    self.reports.failed_keys.insert(candidate.key.clone());
                    self.notify(Event::Ended(candidate.key, Outcome::Failed));
                }
            }
        }
    }

    pub(super) fn not_acquired(&mut self, key: Key, why: NotStarted) {
        if matches!(&why, RunError::Fence(error) if error.as_sqlx().is_some()) {
            self.reports.failed_keys.insert(key.clone());
        }
        let outcome = match why {
            // The acquire has only registered the job's generation. A plan reports the holder.
            RunError::Contended(_) if self.core.is_new(&key) => Outcome::Outdated,
            RunError::Contended(holder) if !holder.remaining.is_zero() => {
                let expiry = self.clock.now().database.saturating_add(micros(holder.remaining));
                Outcome::Held(Obstacle::HeldElsewhere, expiry)
            }
            RunError::Contended(_) => Outcome::Blocked(Obstacle::HeldElsewhere),
            RunError::Superseded(_) => Outcome::Blocked(Obstacle::Superseded),
            RunError::Paused(_) => {
                // The pause may be of the whole job, and newer than the latest poll.
                if self.polling.paused_name(&key.job().name).is_none() {
                    self.core.poll_soon();
                }
                Outcome::Blocked(Obstacle::Paused)
            }
            RunError::Fence(error) if is_outage(self.shared.dialect(), &error) => {
                self.report_outage(&error);
                Outcome::Failed
            }
            RunError::Fence(error) => {
                // Each further job of the pass would wait for its own timeout.
                if let Some(pass) = &mut self.pass
                    && WorkersBehind::is_cause_of(&error)
                {
                    pass.fail(&error);
                }
                self.report_rejection(&key, &error);
                Outcome::Blocked(Obstacle::Rejected)
            }
            // The work is done or no longer due. The next plan finds out what follows.
            _ => Outcome::Outdated,
        };
        self.notify(Event::Ended(key, outcome));
    }

    pub(super) fn start_run(&mut self, mut candidate: Candidate<'a>, holding: Holding) {
        // It is counted before the check, so that a shutdown either waits for it or prevents it.
        let counted = CountedRun::new(self.shared.clone());
        if self.shared.stopping.has_begun() {
            return self.notify(Event::Ended(candidate.key, Outcome::Outdated));
        }
        if let Some(pass) = &mut self.pass
            && let Some(attempt) = &RunWork::of(&holding.run().id).attempt
        {
            pass.note_attempt(&mut candidate, &attempt.row().work_key);
        }
        self.reports.failed_keys.clear();
        self.notify(Event::Acquired(candidate.key.clone()));
        let is_spawned = self.spawn.is_some();
        let watcher = self.lingering.watcher(&candidate, holding.run());
        let running = self.isolated(Box::pin(async move {
            let _counted = counted;
            Response::Ran(run(candidate, holding, is_spawned).await)
        }));
        self.runs.push(match watcher {
            Some(watcher) => Box::pin(watcher.watch(running)),
            None => running,
        });
    }

    pub(super) fn ran(&mut self, Ran { key, run, outcome, completed }: Ran) {
        if let Key::Job(id) = &key {
            self.catalog.clear_reports(id);
            let now = self.clock.now().database;
            if matches!(outcome, Outcome::Done) {
                let ending = Ending::of_success(id, &run, now);
                self.catalog.note_ending(id, ending, Listing::NotReloaded);
            }
            if let Some(item) = self.catalog.items.get_mut(id) {
                // Only the replica that has run the job remembers it. If all did, all but one would
                // send an acquire that fails, which costs more than the read.
                let completed = completed.zip(RunWork::of(&run).attempt.as_ref());
                item.memory = completed.and_then(|(job, attempt)| {
                    Memory::after(attempt, run.token.get(), job.rules(), now)
                });
            }
        }
        self.notify(Event::Ended(key, outcome));
    }
}

fn is_outage(dialect: Dialect, error: &Error) -> bool {
    is_lost_response(dialect, error) || matches!(error.as_sqlx(), Some(sqlx::Error::PoolTimedOut))
}

async fn run(candidate: Candidate<'_>, holding: Holding, is_spawned: bool) -> Ran {
    let Candidate { key, job, body, .. } = candidate;
    let run = holding.run().clone();
    let has_succeeded = body(holding, is_spawned).await;
    Ran::new(key, job, &run, has_succeeded)
}

impl Ran {
    pub(super) fn new(key: Key, job: JobSpec, run: &Run, has_succeeded: bool) -> Self {
        let attempt = RunWork::of(&run.id).attempt.as_ref();
        let is_single_unit = !matches!(&key, Key::Job(id) if id.has_schedule_row());
        // Otherwise `run_due` would never end for a job that takes longer than its period.
        let is_last_of_pass = attempt
            .map(|it| it.row())
            .is_some_and(|row| job.rules().is_after_pass_start(row, row.updated_at));
        let next_due = attempt.and_then(|it| it.start.next_due).filter(|_| has_succeeded);
        let outcome = if is_last_of_pass || (is_single_unit && has_succeeded) {
            Outcome::Done
        } else {
            next_due.map_or(Outcome::PlanNext, Outcome::Sleep)
        };
        let completed = (has_succeeded && run.lease.is_released()).then(|| job.into());
        Self { key, run: run.id.clone(), outcome, completed }
    }
}
