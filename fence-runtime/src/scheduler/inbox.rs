//! The requests that a scheduler has polled, and which of them starts next.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt;
use tokio::time::Instant;
use tracing::error;

use super::{
    TARGET,
    agenda::JobId,
    event_loop::{Event, EventLoop, LONGEST_DELAY},
    requests::{self, Tried},
};
use crate::{
    backend::{
        Backend,
        requests::{Cursor, REQUESTS_READ},
    },
    error::Error,
    plan::{
        request::{RETRY, Request, after_retries_like},
        rows::WorkKind,
    },
    telemetry,
};

/// The shortest time between polls while requests succeed and slots are free.
pub(super) const REFILL_DELAY: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Inbox {
    pub(super) queue: VecDeque<Request>,
    /// When a request may be tried again; `None` while it runs.
    pub(super) tried: HashMap<String, Option<Instant>>,
    /// How many polls may still come early. A request that has run allows two: the first may only
    /// find the end of the table.
    pub(super) refills: u8,
}

/// The job that carries out a request.
pub(super) fn job_of(Request { lease, job, work_key, kind, .. }: &Request) -> JobId {
    Arc::new((lease.clone(), job.clone(), (*kind == WorkKind::Once).then(|| work_key.clone())))
}

/// Where the poll after this one continues. It skips the rest of a lease's retries, so that a later
/// poll starts them at the oldest.
pub(super) fn cursor_after(requests: &[Request]) -> Cursor {
    let ids = BTreeSet::from_iter(requests.iter().map(|request| request.id.as_str())).into_iter();
    let (retries, others): (Vec<_>, Vec<_>) = ids.partition(|id| *id > RETRY);
    let [retries, others] =
        [&retries, &others].map(|ids| ids.iter().max().filter(|_| ids.len() == REQUESTS_READ));
    Cursor {
        others: others.map(|id| (*id).to_owned()),
        retries: retries.map(|id| after_retries_like(id)),
    }
}

impl<DB: Backend> EventLoop<'_, DB> {
    /// Triggers and reruns go first, in the order in which they came. The jobs of retries take
    /// turns.
    pub(super) fn receive(&mut self, mut polled: Vec<Request>, received: Instant) {
        self.inbox.tried.retain(|_, time| time.is_none_or(|time| time > received));
        // Those that only wait for their lease.
        let waiting = std::mem::take(&mut self.inbox.queue).into_iter();
        polled.extend(waiting.filter(|it| self.slots.has_request_on(&it.lease)));
        // Of a job's names, keeps the one that this scheduler has.
        polled.sort_by_cached_key(|it| (it.id.clone(), !self.agenda.contains(&job_of(it))));
        polled.dedup_by(|a, b| a.id == b.id);
        let mut turns = HashMap::new();
        let ranked = polled.into_iter().map(|it| match it.id.as_str() > RETRY {
            true => ((1, *turns.entry(it.job.clone()).and_modify(|n| *n += 1).or_insert(0)), it),
            false => ((0, it.requested_at), it),
        });
        let mut ranked = Vec::from_iter(ranked);
        ranked.sort_by_key(|it| it.0);
        self.inbox.queue = ranked.into_iter().map(|it| it.1).collect();
    }

    /// Frees the place in a lease's queue that its requests had, once none of them is pending. An
    /// attempt of the schedule, another replica or an operator may have ended them.
    pub(super) fn forget_ended_requests(&mut self, pending: &[Request]) {
        for lease in self.queues.with_requests() {
            if pending.iter().all(|it| it.lease != lease) {
                self.give_way(&lease, None);
            }
        }
    }

    /// The place of the first request whose lease runs no other request here.
    pub(super) fn next_request(&self) -> Option<usize> {
        self.inbox.queue.iter().position(|it| !self.slots.has_request_on(&it.lease))
    }

    /// Starts the next request, if it is this scheduler's and may be tried.
    pub(super) fn start_request(&mut self) {
        let Some(request) = self.next_request().and_then(|at| self.inbox.queue.remove(at)) else {
            return;
        };
        let id = job_of(&request);
        let may_start = !self.inbox.tried.contains_key(&request.id) && !self.agenda.is_paused(&id);
        let has_schedule = self.agenda.list_of(&id).is_some_and(|it| !self.slots.is_exempt(it));
        let factory = self.agenda.factory(&id).filter(|_| may_start && has_schedule);
        let Some(factory) = factory.cloned() else { return };
        if self.pass.as_ref().is_some_and(|pass| !pass.wants(&request)) {
            return;
        }
        if !self.has_turn(&request.lease, None, false) {
            return self.inbox.queue.retain(|other| other.lease != request.lease);
        }
        self.inbox.tried.insert(request.id.clone(), None);
        self.slots.take(self.slots.requests(), &id);
        let (shared, is_spawned) = (self.shared.clone(), self.spawn.is_some());
        let run = requests::carry_out(
            shared,
            factory,
            request.clone(),
            (self.reporting.clone(), self.pass_start()),
            is_spawned,
        );
        self.runs.push(self.isolated(Box::pin(run.map(|it| Event::Requested(request, it)))));
    }

    pub(super) fn requested(&mut self, request: Request, tried: Result<Tried, Error>) {
        let job = job_of(&request);
        self.slots.free(self.slots.requests(), &job);
        self.note_request(&request, &tried);
        let id = request.id;
        let delay = match tried {
            Ok(Tried::Contended) => {
                self.queues.join(&job.0, None);
                self.inbox.tried.remove(&id);
                return self.inbox.queue.retain(|other| other.lease != job.0);
            }
            Ok(Tried::Advanced) => {
                self.agenda.note_release(&job.0);
                self.inbox.refills = 2;
                Duration::ZERO
            }
            Ok(Tried::Paused) => {
                self.inbox.queue.retain(|other| other.lease != job.0);
                self.poll_interval
            }
            Ok(Tried::Again(delay)) => delay.unwrap_or(self.poll_interval),
            Err(error) => {
                error!(
                    target: TARGET, lease = %job.0, job = &*job.1, request = id,
                    "not started: {error}"
                );
                telemetry::start_failed(&job.1);
                self.reporting.count(|counts| counts.rejected += 1);
                Duration::MAX
            }
        };
        let longest = self.delay_step() * LONGEST_DELAY.into();
        self.inbox.tried.insert(id, Some(Instant::now() + delay.min(longest)));
        self.give_way(&job.0, None);
        self.agenda.outdate(job);
    }
}
