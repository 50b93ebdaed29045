//! Plans due jobs in batches, and acquires as many as there are free slots.

use std::{collections::VecDeque, iter::from_fn, sync::Arc, time::Duration};

use tokio::time::Instant;
use tracing::info;

use super::{
    TARGET,
    agenda::{JobId, NEW, Taken, schedule_id},
    event_loop::{Event, EventLoop},
    inbox::REFILL_DELAY,
    source::Body,
};
use crate::{
    backend::Backend,
    error::Error,
    keeper::Holding,
    plan::{Plan, Step, amend::Amendment, attempt::Attempt, on_track::OnTrack, snapshot::Snapshot},
    run::{
        CountedRun,
        acquire::{
            acquire,
            batch::{Startable, acquire_batch, can_batch},
        },
        prepared::Prepared,
        tracking::decide,
    },
    state::shared::{Shared, is_contention, is_lost_answer},
};

/// The most jobs in one query.
const BATCH: usize = 64;
/// The most batches in flight. Slots that become free meanwhile form the next one.
const ACQUIRES: usize = 2;
/// How long a plan may wait for a slot.
const PLAN_LIFETIME: Duration = Duration::from_secs(1);
/// After this many misses a job is acquired alone, which finds out why.
const BATCH_MISSES: u8 = 3;

pub(super) type Decisions = Vec<(Snapshot, Plan)>;

pub(super) struct Candidate<'a> {
    pub(super) id: JobId,
    list: usize,
    pub(super) due: i64,
    is_new: bool,
    /// What its plan was made from, if nothing was read.
    on_track: Option<OnTrack>,
    job: Prepared,
    body: Body<'a>,
}

/// A planned job that waits for a slot.
pub(super) struct Ready<'a> {
    pub(super) candidate: Candidate<'a>,
    /// The attempt and the lease's token, if a batch can acquire it.
    batched: Option<(Arc<Attempt>, i64)>,
    planned: Instant,
}

impl<'a, DB: Backend> EventLoop<'a, DB> {
    /// Starts to plan the jobs that are due. Returns when to call it again, if no event will.
    pub(super) fn plan(&mut self) -> Option<Instant> {
        if self.is_planning {
            return None;
        }
        let (now, room) = (self.now(), self.slots.total().saturating_mul(2).min(BATCH));
        let has_room: Vec<bool> = self.ready.iter().map(|ready| ready.len() < room).collect();
        let taken: Vec<_> = from_fn(|| self.agenda.take(now, &has_room)).take(BATCH).collect();
        let (mut candidates, mut remembered) = (Vec::new(), Vec::new());
        for Taken { id, list, due, listed_at, on_track, factory } in taken {
            let (is_new, due) = (due == NEW, if due == NEW { now } else { due });
            match factory.make(&self.shared, &self.reporting) {
                Ok((mut job, body)) => {
                    (job.listed_at, job.paused_name) =
                        (Some(listed_at), self.agenda.paused_name(&id));
                    job.pass_start = self.pass_start();
                    let plan = on_track.and_then(|memory| job.plan_from_memory(memory, now));
                    let plan = plan.filter(|(snapshot, _)| {
                        snapshot.lease.as_ref().is_some_and(|it| can_batch(&self.shared, &job, it))
                    });
                    let on_track = on_track.filter(|_| plan.is_some());
                    remembered.push(plan);
                    candidates.push(Candidate { id, list, due, is_new, on_track, job, body });
                }
                Err(error) => {
                    let is_required = factory.misconfigured().is_some_and(|it| it.1);
                    let rejection = Amendment::Reject { error: error.to_string(), is_required };
                    self.agenda.amendments.insert(id.clone(), rejection);
                    self.reject(id, &error);
                }
            }
        }
        if candidates.is_empty() {
            let due = self.agenda.first_due().zip(has_room);
            let due = due.filter_map(|(due, room)| due.filter(|due| room || *due == NEW)).min()?;
            let delay = due.saturating_sub(now).clamp(0, u32::MAX.into());
            return Some(Instant::now() + Duration::from_micros(delay.unsigned_abs()));
        }
        self.is_planning = true;
        let shared = self.shared.clone();
        self.queries.push(Box::pin(async move {
            let jobs: Vec<&Prepared> = candidates.iter().map(|candidate| &candidate.job).collect();
            let decisions = decide_rest(&shared, jobs, remembered).await;
            Event::Planned(candidates, decisions)
        }));
        None
    }

    pub(super) fn planned(
        &mut self,
        candidates: Vec<Candidate<'a>>,
        decisions: Result<Decisions, Error>,
    ) {
        self.is_planning = false;
        let decisions = match decisions {
            Ok(decisions) => decisions,
            Err(error) => {
                self.go_offline(&error);
                return candidates.into_iter().for_each(|it| self.agenda.set_due(it.id, NEW));
            }
        };
        for (candidate, (snapshot, Plan { step, changes })) in candidates.into_iter().zip(decisions)
        {
            let id = candidate.id.clone();
            match step {
                Step::Start(start) => {
                    let attempt = candidate.job.attempt(*start, changes, &snapshot);
                    self.enqueue(candidate, Some(attempt), snapshot);
                }
                // After a release here, the running attempt may have been this pass's own request.
                Step::Confirm
                    if self.pass.is_some()
                        && !self.agenda.was_released(&id)
                        && candidate.job.settings.generation.is_none()
                        && snapshot.work.iter().any(|row| snapshot.is_running(row)) =>
                {
                    self.leave_to_holder(id);
                }
                Step::Confirm => self.enqueue(candidate, None, snapshot),
                // An acquire records the generation, so that no older one runs the next occurrence.
                Step::Wait { .. }
                    if candidate.is_new && candidate.job.settings.generation.is_some() =>
                {
                    let ready = Ready { candidate, batched: None, planned: Instant::now() };
                    self.ready[ready.candidate.list].push_back(ready);
                }
                Step::Wait { until, .. } => {
                    let until = self.give_way_until(&id, until, snapshot.now);
                    self.agenda.rest(id, until);
                }
                Step::Paused { name: Some(name), until } => {
                    let until = self.give_way_until(&id, until, snapshot.now);
                    if !self.agenda.park(id, name, until) {
                        self.poll_soon(REFILL_DELAY);
                    }
                }
                // No poll reports the pause of a lease.
                Step::Paused { name: None, .. } => {
                    if self.agenda.misses(&id) == 0 {
                        info!(target: TARGET, lease = %id.0, job = &*id.1, "not started: the \
                            lease is paused");
                    }
                    self.set_aside(id);
                }
                Step::Again | Step::ReadDetails => self.retry(candidate),
                Step::Fail(error) => self.reject(id, &error.of_lease(&candidate.job.name)),
                Step::NameInUse(error) => {
                    let shown = schedule_id(&id.0, &format!("{} (former name)", id.1));
                    let rejection =
                        Amendment::Reject { error: error.to_string(), is_required: false };
                    self.agenda.amendments.insert(shown, rejection);
                    self.reject(id, &error.of_lease(&candidate.job.name));
                }
            }
        }
    }

    /// For a job that needs its lease only later. Returns when to plan it again.
    fn give_way_until(&mut self, id: &JobId, until: Option<i64>, now: i64) -> i64 {
        let until = until.unwrap_or(i64::MAX);
        // If the estimate were ahead, the job would be planned in a tight loop.
        if until <= self.now() {
            self.set_clock(now, Instant::now());
        }
        self.give_way(&id.0, Some(id.clone()));
        until
    }

    fn retry(&mut self, candidate: Candidate<'a>) {
        match self.agenda.miss(&candidate.id) <= BATCH_MISSES {
            true => self.put_back(candidate),
            false => self.put_off(candidate.id),
        }
    }

    /// The job keeps its place, and stays due even if the clock's estimate has gone back.
    fn put_back(&mut self, Candidate { id, due, .. }: Candidate<'a>) {
        self.agenda.set_due(id, due.min(self.now()));
    }

    fn enqueue(
        &mut self,
        candidate: Candidate<'a>,
        attempt: Option<Arc<Attempt>>,
        snapshot: Snapshot,
    ) {
        let (Candidate { id, job, .. }, lease) = (&candidate, snapshot.lease.unwrap_or_default());
        let (misses, has_generation) = (self.agenda.misses(id), job.settings.generation.is_some());
        if self.agenda.is_paused(id) || lease.is_paused || snapshot.paused_name.is_some() {
            return self.set_aside(candidate.id);
        }
        // A new generation does not wait for the holder, nor for anybody else.
        let is_held = lease.until > snapshot.now;
        let takes_over = has_generation && (candidate.is_new || is_held);
        if !(takes_over || self.has_turn(&id.0, Some(id.clone()), is_held)) {
            return self.put_off(candidate.id);
        }
        if self.ready[candidate.list].len() >= 2 * BATCH {
            return self.put_back(candidate);
        }
        let is_plain = misses < BATCH_MISSES && can_batch(&self.shared, job, &lease);
        let batched = attempt.filter(|_| is_plain).map(|attempt| (attempt, lease.token));
        self.ready[candidate.list].push_back(Ready { candidate, batched, planned: Instant::now() });
    }

    /// Starts planned jobs and requests in the free slots.
    pub(super) fn launch(&mut self) {
        let (mut candidates, mut batch) = (Vec::new(), Vec::<Startable>::new());
        while self.acquires < ACQUIRES
            && batch.len() < BATCH
            && let Some(lane) = self.slots.next(|lane| match self.ready.get(lane) {
                Some(ready) => !ready.is_empty(),
                None => self.next_request().is_some(),
            })
        {
            let ready = self.ready.get_mut(lane).and_then(VecDeque::pop_front);
            let Some(Ready { candidate, batched, planned }) = ready else {
                self.start_request();
                continue;
            };
            if self.agenda.factory(&candidate.id).is_none()
                || (self.agenda.is_paused(&candidate.id) && !candidate.is_new)
                || batch.iter().any(|other| other.job.name == candidate.job.name)
            {
                self.put_back(candidate);
                continue;
            }
            self.slots.take(lane, &candidate.id);
            // It is planned again in its slot, which another list would otherwise take each time.
            let batched = match planned.elapsed() <= PLAN_LIFETIME {
                true => batched,
                false => batched.and_then(|(_, token)| Some((self.plan_again(&candidate)?, token))),
            };
            match batched {
                Some((attempt, token)) => {
                    batch.push(Startable { job: candidate.job.clone(), attempt, token });
                    candidates.push(candidate);
                }
                None => self.start(candidate, None),
            }
        }
        if !batch.is_empty() {
            self.acquires += 1;
            let shared = self.shared.clone();
            self.runs.push(Box::pin(async move {
                Event::Acquired(candidates, acquire_batch(&shared, batch).await)
            }));
        }
    }

    /// Plans from memory, if the job is still on time after its wait for a slot.
    fn plan_again(
        &self,
        Candidate { id, on_track, job, .. }: &Candidate<'a>,
    ) -> Option<Arc<Attempt>> {
        let memory = on_track.filter(|_| !self.agenda.is_delayed(id))?;
        let (snapshot, Plan { step, changes }) = job.plan_from_memory(memory, self.now())?;
        let Step::Start(start) = step else { return None };
        Some(job.attempt(*start, changes, &snapshot))
    }

    pub(super) fn acquired(
        &mut self,
        candidates: Vec<Candidate<'a>>,
        held: Result<Vec<Option<Holding>>, Error>,
    ) {
        self.acquires -= 1;
        let mut held =
            held.inspect_err(|error| self.go_offline(error)).unwrap_or_default().into_iter();
        for candidate in candidates {
            match held.next().flatten().filter(|_| !self.shared.stopping.has_begun()) {
                Some(holding) => self.start(candidate, Some(holding)),
                None => {
                    self.slots.free(candidate.list, &candidate.id);
                    self.retry(candidate);
                }
            }
        }
    }

    fn start(&mut self, candidate: Candidate<'a>, holding: Option<Holding>) {
        let run = run(self.shared.clone(), candidate, holding, self.spawn.is_some());
        self.runs.push(self.isolated(Box::pin(run)));
    }
}

pub(super) fn is_rejection<DB: Backend>(error: &Error) -> bool {
    matches!(error.as_sqlx(), Some(sqlx::Error::Database(_)))
        && !is_contention::<DB>(error)
        && !is_lost_answer::<DB>(error)
}

/// Reads and plans the jobs that have no plan from memory.
async fn decide_rest<DB: Backend>(
    shared: &Shared<DB>,
    mut jobs: Vec<&Prepared>,
    remembered: Vec<Option<(Snapshot, Plan)>>,
) -> Result<Decisions, Error> {
    let mut plans = remembered.iter();
    jobs.retain(|_| plans.next().is_some_and(Option::is_none));
    let read = if jobs.is_empty() { Vec::new() } else { decide_apart(shared, &jobs).await? };
    let mut read = read.into_iter();
    Ok(remembered.into_iter().filter_map(|plan| plan.or_else(|| read.next())).collect())
}

/// If the server rejects a batch, plans its jobs one by one: the cause may be one job's name.
async fn decide_apart<DB: Backend>(
    shared: &Shared<DB>,
    jobs: &[&Prepared],
) -> Result<Decisions, Error> {
    match decide(shared, jobs, &[]).await {
        Err(error) if is_rejection::<DB>(&error) => {}
        decisions => return decisions,
    }
    let mut decisions = Vec::with_capacity(jobs.len());
    for job in jobs {
        match decide(shared, &[job], &[]).await {
            Err(error) if is_rejection::<DB>(&error) => {
                decisions.push((Snapshot::default(), Step::Fail(error).into()))
            }
            decision => decisions.extend(decision?),
        }
    }
    Ok(decisions)
}

async fn run<'a, DB: Backend>(
    shared: Arc<Shared<DB>>,
    Candidate { id, list, job, body, .. }: Candidate<'a>,
    holding: Option<Holding>,
    is_spawned: bool,
) -> Event<'a, DB> {
    let _counted = CountedRun::new(shared.clone());
    let holding = match holding {
        Some(holding) => holding,
        None => match Box::pin(acquire(&shared, &job)).await {
            Ok(holding) => holding,
            Err(error) => return Event::NotStarted(list, id, error),
        },
    };
    let term = holding.term().clone();
    let attempt = term.id.attempt.as_ref();
    let next_at = attempt.and_then(|attempt| attempt.start.next_due);
    let next_at = if id.2.is_some() { Some(i64::MAX) } else { next_at };
    // Otherwise `run_due` would never end for a job that takes longer than its period.
    let is_last_of_pass = attempt.is_some_and(|it| job.rules().is_after_pass_start(it.row()));
    let has_succeeded = body(holding, is_spawned).await;
    let due = if is_last_of_pass { Some(i64::MAX) } else { next_at.filter(|_| has_succeeded) };
    // Only the replica that has run the job remembers it. If all did, all but one would send an
    // acquire that fails, which costs more than the read.
    let completed = attempt.filter(|_| has_succeeded && term.is_completed());
    let on_track = completed.and_then(|it| OnTrack::after(it, term.id.token.get(), job.rules()));
    Event::Ran(list, id, due, on_track)
}
