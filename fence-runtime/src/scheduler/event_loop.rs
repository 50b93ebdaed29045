//! The scheduler's loop. Jobs and queries are futures that end with an event, so none blocks
//! another.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{error, info, warn};

use super::{
    Scheduler, TARGET,
    agenda::{Agenda, JobId},
    launch::{Candidate, Decisions, Ready},
    requests::{self, Polled},
    source::{self, List, Source},
};
use crate::{
    backend::{
        Backend,
        transitions::{self, Change},
    },
    error::Error,
    keeper::Holding,
    limits::jittered,
    plan::{
        Update,
        request::Request,
        snapshot::{CLOCK_TOLERANCE, SCHEDULE, StateKey},
    },
    prune,
    state::shared::Shared,
    telemetry,
};

/// How often an outage is logged.
const ERROR_INTERVAL: Duration = Duration::from_secs(60);
const LIST_RETRY_DELAY: Duration = Duration::from_secs(5);
/// In poll intervals: the longest delay for a job that is due but cannot start.
pub(super) const LONGEST_DELAY: u8 = 10;
const ROWS_AT_ONCE: usize = 200;

pub(super) enum Event<'a, DB: Backend> {
    Listed(usize, Source<'a, DB>, Result<List<'a, DB>, String>),
    Polled(Result<Polled, Error>),
    /// With the invalid jobs that could not be registered.
    Registered(Vec<(JobId, String)>),
    Retired(Vec<JobId>, Result<(), Error>),
    Planned(Vec<Candidate<'a>>, Result<Decisions, Error>),
    Acquired(Vec<Candidate<'a>>, Result<Vec<Option<Holding>>, Error>),
    /// With the time at which to plan the job again.
    Ran(JobId, Option<i64>),
    NotStarted(JobId, Option<Error>),
    Requested(Request, Result<Option<Duration>, Error>),
}

pub(super) struct EventLoop<'a, DB: Backend> {
    pub(super) shared: Arc<Shared<DB>>,
    pub(super) agenda: Agenda<'a, DB>,
    /// Dropped at shutdown.
    pub(super) queries: FuturesUnordered<BoxFuture<'a, Event<'a, DB>>>,
    /// Awaited at shutdown, because they may hold a lease.
    pub(super) runs: FuturesUnordered<BoxFuture<'a, Event<'a, DB>>>,
    pub(super) ready: VecDeque<Ready<'a>>,
    pub(super) concurrency: usize,
    pub(super) free_slots: usize,
    pub(super) is_planning: bool,
    pub(super) acquires: usize,
    /// False from a failed query until the next successful poll.
    is_online: bool,
    /// A reading of the database's clock.
    pub(super) clock: (i64, Instant),
    requests: VecDeque<Request>,
    /// When a request may be tried again; `None` while it runs.
    tried: HashMap<String, Option<Instant>>,
    retiring: Vec<JobId>,
    last_error: Option<Instant>,
    poll_interval: Duration,
    reload_interval: Duration,
}

pub(super) async fn run<DB: Backend>(scheduler: Scheduler<'_, DB>) {
    let Scheduler { shared, sources, concurrency, poll_interval, reload_interval } = scheduler;
    let mut state = EventLoop {
        shared: shared.clone(),
        agenda: Agenda::new(sources.len()),
        queries: FuturesUnordered::new(),
        runs: FuturesUnordered::new(),
        ready: VecDeque::new(),
        concurrency,
        free_slots: concurrency,
        is_planning: false,
        acquires: 0,

        is_online: false,
        clock: (0, Instant::now()),
        requests: VecDeque::new(),
        tried: HashMap::new(),
        retiring: Vec::new(),
        last_error: None,
        poll_interval,
        reload_interval,
    };
    for (index, source) in sources.into_iter().enumerate() {
        state.load(index, source, Duration::ZERO);
    }
    prune::background::start(&shared);
    state.poll(Duration::ZERO, None);
    while !shared.stopping.has_begun() {
        let mut wake = None;
        if state.is_online {
            state.start_requests();
            state.launch();
            wake = state.plan();
        }
        tokio::select! {
            Some(event) = state.runs.next() => state.handle(event),
            Some(event) = state.queries.next() => state.handle(event),
            () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
            () = shared.stopping.begun() => {}
        }
        // Jobs that end together free their slots for one batch.
        while let Some(Some(event)) = state.runs.next().now_or_never() {
            state.handle(event);
        }
    }
    state.queries.clear();
    // Dropping an event releases the leases in it.
    while state.runs.next().await.is_some() {}
}

impl<'a, DB: Backend> EventLoop<'a, DB> {
    /// An estimate of the database's clock. It only decides when to plan.
    pub(super) fn now(&self) -> i64 {
        let elapsed = self.clock.1.elapsed();
        self.clock.0.saturating_add(elapsed.as_micros().try_into().unwrap_or(i64::MAX))
    }

    pub(super) fn set_clock(&mut self, now: i64, read: Instant) {
        if now < self.clock.0.saturating_sub(CLOCK_TOLERANCE) {
            warn!(target: TARGET, "the database's clock went back; planning all jobs again");
            self.agenda.reset();
        }
        self.clock = (now, read);
    }

    /// Delays a job that is due but cannot start. The delay grows, and ends on a whole interval,
    /// so that such jobs are planned together.
    pub(super) fn postpone(&mut self, id: JobId) {
        let interval = i64::try_from(self.poll_interval.as_micros()).unwrap_or(1);
        let intervals = i64::from(self.agenda.miss(&id).min(LONGEST_DELAY));
        self.agenda.set_due(id, (self.now() / interval + intervals).saturating_mul(interval));
    }

    /// Logs an error that concerns one job alone.
    pub(super) fn reject(&mut self, id: JobId, error: &Error) {
        error!(target: TARGET, lease = %id.0, job = &*id.1, "not started: {error}");
        telemetry::start_failed(&id.1);
        self.postpone(id);
    }

    pub(super) fn go_offline(&mut self, error: &Error) {
        self.is_online = false;
        telemetry::scheduler_failed();
        if self.last_error.is_none_or(|at| at.elapsed() >= ERROR_INTERVAL) {
            self.last_error = Some(Instant::now());
            error!(target: TARGET, "scheduled jobs are delayed; retrying: {error}");
        }
    }

    fn handle(&mut self, event: Event<'a, DB>) {
        match event {
            Event::Listed(index, source, Ok(list)) => {
                self.retiring.extend(self.agenda.reload(index, list, &self.shared.seen));
                self.load(index, source, jittered(self.reload_interval));
            }
            Event::Listed(index, source, Err(cause)) => {
                telemetry::scheduler_failed();
                error!(
                    target: TARGET, list = index + 1,
                    "a list of jobs could not be loaded; keeping the previous one: {cause}"
                );
                self.load(index, source, self.reload_interval.min(LIST_RETRY_DELAY));
            }
            Event::Polled(Ok(polled)) => {
                self.poll(self.poll_interval, Some(polled.cursor()));
                self.set_clock(polled.now, polled.received);
                self.tried.retain(|_, time| time.is_none_or(|time| time > polled.received));
                (self.is_online, self.requests) = (true, polled.requests.into());
                self.retire();
                self.register_invalid();
            }
            Event::Polled(Err(error)) => {
                self.go_offline(&error);
                self.poll(self.poll_interval.min(LIST_RETRY_DELAY), None);
            }
            Event::Registered(failed) => self.agenda.invalid.extend(failed),
            Event::Retired(ids, Err(_)) => self.retiring.extend(ids),
            Event::Retired(ids, Ok(())) => {
                for id in ids {
                    info!(
                        target: TARGET, lease = %id.0, job = &*id.1,
                        "job retired: it left its list"
                    );
                    self.agenda.wake(id);
                }
            }
            Event::Planned(candidates, decisions) => self.planned(candidates, decisions),
            Event::Acquired(candidates, held) => self.acquired(candidates, held),
            Event::Ran(id, due) => {
                self.free_slots += 1;
                self.agenda.rest(id, due.unwrap_or(0).max(self.now()));
            }
            Event::NotStarted(id, error) => {
                self.free_slots += 1;
                match error {
                    Some(error) => self.reject(id, &error),
                    None => self.postpone(id),
                }
            }
            Event::Requested(Request { id, lease, job, .. }, delay) => {
                self.free_slots += 1;
                let delay = delay.unwrap_or_else(|error| {
                    error!(
                        target: TARGET, %lease, job = &*job, request = id,
                        "not started: {error}"
                    );
                    telemetry::start_failed(&job);
                    Some(Duration::MAX)
                });
                let longest = self.poll_interval * LONGEST_DELAY.into();
                let delay = delay.unwrap_or(self.poll_interval).min(longest);
                self.tried.insert(id, Some(Instant::now() + delay));
                self.agenda.wake(Arc::new((lease, job)));
            }
        }
    }

    fn load(&mut self, index: usize, mut source: Source<'a, DB>, delay: Duration) {
        self.queries.push(Box::pin(async move {
            sleep(delay).await;
            let list = source::load(&mut source).await;
            Event::Listed(index, source, list)
        }));
    }

    fn poll(&mut self, delay: Duration, cursor: Option<String>) {
        self.queries
            .push(Box::pin(requests::poll(self.shared.clone(), delay, cursor).map(Event::Polled)));
    }

    fn start_requests(&mut self) {
        while self.free_slots > 0
            && let Some(request) = self.requests.pop_front()
        {
            let factory =
                self.agenda.factory(&Arc::new((request.lease.clone(), request.job.clone())));
            let Some(factory) = factory.filter(|_| !self.tried.contains_key(&request.id)) else {
                continue;
            };
            // Requests for one lease would only contend with each other.
            self.requests.retain(|other| other.lease != request.lease);
            self.tried.insert(request.id.clone(), None);
            self.free_slots -= 1;
            let run = requests::carry_out(self.shared.clone(), factory.clone(), request.clone());
            self.runs.push(Box::pin(run.map(|delay| Event::Requested(request, delay))));
        }
    }

    fn register_invalid(&mut self) {
        let jobs =
            self.agenda.invalid.split_off(self.agenda.invalid.len().saturating_sub(ROWS_AT_ONCE));
        if jobs.is_empty() {
            return;
        }
        let changes = jobs.iter().map(|(id, cause)| Change {
            key: state_key(id),
            revision: None,
            has_lease: false,
            update: Update::of_invalid(cause, self.now()),
        });
        let (shared, changes): (_, Arc<[Change]>) = (self.shared.clone(), changes.collect());
        self.queries.push(Box::pin(async move {
            let saved = shared.ask("jobs could not be registered", changes, |link, it| {
                Box::pin(transitions::save(link, it, "", None))
            });
            Event::Registered(if saved.await.is_ok() { Vec::new() } else { jobs })
        }));
    }

    fn retire(&mut self) {
        self.retiring.retain(|id| self.agenda.factory(id).is_none());
        let mut ids = self.retiring.split_off(self.retiring.len().saturating_sub(ROWS_AT_ONCE));
        if ids.is_empty() {
            return;
        }
        ids.sort();
        let list = ids.iter().map(|id| transitions::retire(&state_key(id))).collect();
        let shared = self.shared.clone();
        self.queries.push(Box::pin(async move {
            Event::Retired(ids, shared.write("jobs could not be retired", list).await)
        }));
    }
}

fn state_key(id: &JobId) -> StateKey {
    StateKey { lease: id.0.clone(), job: id.1.clone(), unit: SCHEDULE.into() }
}
