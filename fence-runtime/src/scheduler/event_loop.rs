//! The scheduler's loop. Jobs and queries are futures that end with an event, so none blocks
//! another.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until};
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
/// The longest delay after a query or a list has failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);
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
    /// `None` while a poll is in flight.
    next_poll: Option<Instant>,
    /// Where the next poll continues. Without a cursor, it first checks the tables.
    cursor: Option<String>,
    /// The lists that are not being loaded, each with the time of its next load and its index.
    sources: Vec<(Instant, usize, Source<'a, DB>)>,
    requests: VecDeque<Request>,
    /// When a request may be tried again; `None` while it runs.
    tried: HashMap<String, Option<Instant>>,
    retiring: Vec<JobId>,
    last_error: Option<Instant>,
    poll_interval: Duration,
    reload_interval: Duration,
}

impl<'a, DB: Backend> EventLoop<'a, DB> {
    pub(super) fn new(scheduler: Scheduler<'a, DB>) -> Self {
        let Scheduler { shared, sources, concurrency, poll_interval, reload_interval } = scheduler;
        let now = Instant::now();
        Self {
            shared,
            agenda: Agenda::new(sources.len()),
            queries: FuturesUnordered::new(),
            runs: FuturesUnordered::new(),
            ready: VecDeque::new(),
            concurrency,
            free_slots: concurrency,
            is_planning: false,
            acquires: 0,
            is_online: false,
            clock: (0, now),
            next_poll: Some(now),
            cursor: None,
            sources: sources.into_iter().enumerate().map(|(at, it)| (now, at, it)).collect(),
            requests: VecDeque::new(),
            tried: HashMap::new(),
            retiring: Vec::new(),
            last_error: None,
            poll_interval,
            reload_interval,
        }
    }

    pub(super) async fn run(mut self) {
        let shared = self.shared.clone();
        prune::background::start(&shared);
        while !shared.stopping.has_begun() {
            let wake = self.refresh(Some(Instant::now())).into_iter().chain(self.dispatch()).min();
            tokio::select! {
                Some(event) = self.runs.next() => self.handle(event),
                Some(event) = self.queries.next() => self.handle(event),
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
                () = shared.stopping.begun() => {}
            }
            // Jobs that end together free their slots for one batch.
            while let Some(Some(event)) = self.runs.next().now_or_never() {
                self.handle(event);
            }
        }
        self.queries.clear();
        // Dropping an event releases the leases in it.
        while self.runs.next().await.is_some() {}
    }

    /// Loads the lists and polls once, without waiting for a timer, and does all that follows.
    #[cfg(feature = "testing")]
    pub(super) async fn step(&mut self) {
        self.tried.retain(|_, time| time.is_none());
        self.refresh(None);
        while let Some(event) = self.queries.next().await {
            self.handle(event);
        }
        while !self.shared.stopping.has_begun() {
            self.dispatch();
            tokio::select! {
                Some(event) = self.runs.next() => self.handle(event),
                Some(event) = self.queries.next() => self.handle(event),
                else => break,
            }
        }
    }

    /// Starts the loads and the poll that are due, or all of them. Returns when the next is due.
    fn refresh(&mut self, now: Option<Instant>) -> Option<Instant> {
        let is_due = |at: Instant| now.is_none_or(|now| at <= now);
        for (_, index, mut source) in self.sources.extract_if(.., |it| is_due(it.0)) {
            self.queries.push(Box::pin(async move {
                let list = source::load(&mut source).await;
                Event::Listed(index, source, list)
            }));
        }
        if self.next_poll.take_if(|at| is_due(*at)).is_some() {
            let poll = requests::poll(self.shared.clone(), self.cursor.take());
            self.queries.push(Box::pin(poll.map(Event::Polled)));
        }
        self.sources.iter().map(|it| it.0).chain(self.next_poll).min()
    }

    /// Starts what can start. Returns when to call it again, if no event will.
    fn dispatch(&mut self) -> Option<Instant> {
        if !self.is_online {
            return None;
        }
        self.start_requests();
        self.launch();
        self.plan()
    }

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
        let interval = i64::try_from(self.poll_interval.min(RETRY_DELAY).as_micros()).unwrap_or(1);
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
        self.next_poll = self.next_poll.map(|at| at.min(Instant::now() + RETRY_DELAY));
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
                self.sources.push((Instant::now() + jittered(self.reload_interval), index, source));
            }
            Event::Listed(index, source, Err(cause)) => {
                telemetry::scheduler_failed();
                error!(
                    target: TARGET, list = index + 1,
                    "a list of jobs could not be loaded; keeping the previous one: {cause}"
                );
                let delay = self.reload_interval.min(RETRY_DELAY);
                self.sources.push((Instant::now() + delay, index, source));
            }
            Event::Polled(Ok(polled)) => {
                self.next_poll = Some(Instant::now() + self.poll_interval);
                self.cursor = Some(polled.cursor());
                self.set_clock(polled.now, polled.received);
                self.tried.retain(|_, time| time.is_none_or(|time| time > polled.received));
                (self.is_online, self.requests) = (true, polled.requests.into());
                self.retire();
                self.register_invalid();
            }
            Event::Polled(Err(error)) => {
                self.next_poll = Some(Instant::now() + self.poll_interval);
                self.go_offline(&error);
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
