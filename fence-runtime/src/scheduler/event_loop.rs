//! The scheduler's loop. Jobs and queries are futures that end with an event, so none blocks
//! another.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until};
use tracing::{error, warn};

use super::{
    Scheduler, TARGET,
    agenda::{Agenda, JobId, schedule_id},
    inbox::{Inbox, REFILL_DELAY, cursor_after},
    launch::{Candidate, Decisions, Ready},
    pass::Pass,
    requests::{self, Polled, Tried},
    source::{self, List, Source},
    turns::{Contender, Queues, Slots},
};
use crate::{
    backend::{Backend, requests::Cursor},
    error::Error,
    keeper::Holding,
    limits::jittered,
    model::lease::LeaseName,
    plan::{amend::Amendment, on_track::OnTrack, request::Request, snapshot::CLOCK_TOLERANCE},
    prune,
    run::error::{NotStarted, RunError},
    state::shared::Shared,
    telemetry::{self, given_up::Hook, reporting::Reporting},
};

/// How often an outage is logged.
pub(super) const ERROR_INTERVAL: Duration = Duration::from_secs(60);
/// The longest delay after a query or a list has failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// In poll intervals: the longest delay for a job that is due but cannot start.
pub(super) const LONGEST_DELAY: u8 = 10;

/// Moves a future to a task of its own.
pub(super) type Spawn<'a, DB> = fn(BoxFuture<'a, Event<'a, DB>>) -> BoxFuture<'a, Event<'a, DB>>;

pub(super) enum Event<'a, DB: Backend> {
    Listed(usize, Source<'a, DB>, Result<List<'a, DB>, String>),
    Polled(Result<Polled, Error>),
    /// With whether each is done with.
    Amended(Vec<(JobId, Amendment)>, Vec<bool>),
    Planned(Vec<Candidate<'a>>, Result<Decisions, Error>),
    Acquired(Vec<Candidate<'a>>, Result<Vec<Option<Holding>>, Error>),
    /// With the job's list, the time at which to plan it again, and what to plan it from.
    Ran(usize, JobId, Option<i64>, Option<OnTrack>),
    NotStarted(usize, JobId, NotStarted),
    Requested(Request, Result<Tried, Error>),
    Cancelled(Request),
}

pub(crate) struct EventLoop<'a, DB: Backend> {
    pub(super) shared: Arc<Shared<DB>>,
    pub(super) reporting: Reporting,
    /// The state of `run_due`.
    pub(super) pass: Option<Pass>,
    pub(super) agenda: Agenda<'a, DB>,
    /// Dropped at shutdown.
    pub(super) queries: FuturesUnordered<BoxFuture<'a, Event<'a, DB>>>,
    /// Awaited at shutdown, because they may hold a lease.
    pub(super) runs: FuturesUnordered<BoxFuture<'a, Event<'a, DB>>>,
    pub(super) spawn: Option<Spawn<'a, DB>>,
    /// For each list.
    pub(super) ready: Vec<VecDeque<Ready<'a>>>,
    pub(super) slots: Slots,
    pub(super) queues: Queues,
    pub(super) is_amending: bool,
    pub(super) is_planning: bool,
    pub(super) acquires: usize,
    /// False from a failed query until the next successful poll.
    pub(super) is_online: bool,
    /// A reading of the database's clock.
    pub(super) clock: (i64, Instant),
    /// `None` while a poll is in flight.
    next_poll: Option<Instant>,
    /// Where the next poll continues. Without a cursor, it first checks the tables.
    pub(super) cursor: Option<Cursor>,
    /// The lists that are not being loaded, each with the time of its next load and its index.
    pub(super) sources: Vec<(Instant, usize, Source<'a, DB>)>,
    /// When a poll last looked for retired and rejected jobs, by the database's clock.
    retired_since: Option<i64>,
    pub(super) inbox: Inbox,
    last_error: Option<Instant>,
    pub(super) last_shortage: Option<Instant>,
    pub(super) poll_interval: Duration,
    pub(super) reload_interval: Duration,
}

impl<'a, DB: Backend> EventLoop<'a, DB> {
    pub(super) fn new(scheduler: Scheduler<'a, DB>) -> Self {
        let Scheduler {
            shared,
            sources,
            continuous,
            concurrency,
            poll_interval,
            reload_interval,
            ..
        } = scheduler;
        let hook = scheduler.on_given_up.map(Hook::new).inspect(|hook| shared.add_hook(hook));
        let now = Instant::now();
        Self {
            shared,
            reporting: Reporting { hook, ..Reporting::detached(true) },
            pass: None,
            agenda: Agenda::new(sources.len()),
            queries: FuturesUnordered::new(),
            runs: FuturesUnordered::new(),
            spawn: None,
            ready: sources.iter().map(|_| VecDeque::new()).collect(),
            slots: Slots::new(concurrency, sources.len(), continuous),
            queues: Queues::default(),
            is_amending: false,
            is_planning: false,
            acquires: 0,
            is_online: false,
            clock: (0, now),
            next_poll: Some(now),
            cursor: None,
            sources: sources.into_iter().enumerate().map(|(at, it)| (now, at, it)).collect(),
            inbox: Inbox::default(),
            retired_since: None,
            last_shortage: None,
            last_error: None,
            poll_interval,
            reload_interval,
        }
    }

    pub(super) async fn run(mut self) {
        let shared = self.shared.clone();
        prune::background::start(&shared);
        while !shared.is_closing() {
            let wake = self.start_due();
            self.handle_next(wake).await;
        }
        self.drain().await;
    }

    /// Starts the queries and runs that are due. Returns when to call it again, if no event will.
    pub(super) fn start_due(&mut self) -> Option<Instant> {
        let planning = self.dispatch();
        self.refresh(Some(Instant::now())).into_iter().chain(planning).min()
    }

    /// Returns after an event, at `wake`, or when the fence is closing.
    pub(super) async fn handle_next(&mut self, wake: Option<Instant>) {
        let shared = self.shared.clone();
        tokio::select! {
            Some(event) = self.runs.next() => self.handle(event),
            Some(event) = self.queries.next() => self.handle(event),
            () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
            () = shared.closing() => {}
        }
        // Jobs that end together free their slots for one batch.
        while let Some(Some(event)) = self.runs.next().now_or_never() {
            self.handle(event);
        }
    }

    /// Waits for the running jobs, and starts no more.
    pub(super) async fn drain(&mut self) {
        self.queries.clear();
        // Dropping an event releases the leases in it.
        while self.runs.next().await.is_some() {}
    }

    /// Loads the lists and polls once, without waiting for a timer, and does all that follows.
    #[cfg(feature = "testing")]
    pub(crate) async fn step(&mut self) {
        self.inbox.tried.retain(|_, time| time.is_none());
        self.refresh(None);
        while let Some(event) = self.queries.next().await {
            self.handle(event);
        }
        self.amend();
        loop {
            if !self.shared.stopping.has_begun() {
                self.dispatch();
            }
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
        let due: Vec<_> = self.sources.extract_if(.., |it| is_due(it.0)).collect();
        for (_, index, mut source) in due {
            self.queries.push(self.isolated(Box::pin(async move {
                let list = source::load(&mut source).await;
                Event::Listed(index, source, list)
            })));
        }
        if self.next_poll.take_if(|at| is_due(*at)).is_some() {
            // Another replica's list may differ. A retirement can commit late, hence the overlap.
            let waited = |since: &i64| self.now().abs_diff(*since).into();
            let since =
                self.retired_since.filter(|it| self.reload_interval.as_micros() <= waited(it));
            let since = since.map(|since| since.min(self.now()) - CLOCK_TOLERANCE);
            let poll = requests::poll(self.shared.clone(), self.cursor.take(), since);
            self.queries.push(Box::pin(poll.map(Event::Polled)));
        }
        self.sources.iter().map(|it| it.0).chain(self.next_poll).min()
    }

    /// Starts what can start. Returns when to call it again, if no event will.
    fn dispatch(&mut self) -> Option<Instant> {
        if !self.is_online {
            return None;
        }
        self.launch();
        if self.inbox.refills > 0 && self.slots.has_room(self.slots.requests()) {
            self.inbox.refills -= u8::from(self.poll_soon(REFILL_DELAY));
        }
        self.plan()
    }

    /// Returns whether that makes the next poll earlier.
    pub(super) fn poll_soon(&mut self, delay: Duration) -> bool {
        let soon = Instant::now() + delay;
        self.next_poll.as_mut().filter(|at| **at > soon).map(|at| *at = soon).is_some()
    }

    pub(super) fn isolated(
        &self,
        work: BoxFuture<'a, Event<'a, DB>>,
    ) -> BoxFuture<'a, Event<'a, DB>> {
        match self.spawn {
            Some(spawn) => spawn(work),
            None => work,
        }
    }

    /// Whether the lease is free, and nobody here has waited longer for it. If not, `who` queues.
    pub(super) fn has_turn(&mut self, lease: &LeaseName, who: Contender, is_held: bool) -> bool {
        if !is_held && self.queues.first(lease).is_none_or(|first| *first == who) {
            return true;
        }
        self.queues.join(lease, who);
        if !is_held {
            self.call_first(lease);
        }
        false
    }

    /// `who` has had the lease, or does not need it.
    pub(super) fn give_way(&mut self, lease: &LeaseName, who: Contender) {
        self.queues.leave(lease, &who);
        self.call_first(lease);
    }

    fn call_first(&mut self, lease: &LeaseName) {
        match self.queues.first(lease) {
            Some(Some(job)) => self.agenda.wake(job.clone()),
            // Only a poll brings the lease's requests back.
            Some(None) => _ = self.poll_soon(REFILL_DELAY),
            None => {}
        }
    }

    /// The step by which the delay of a job grows that cannot start.
    pub(super) fn delay_step(&self) -> Duration {
        self.poll_interval.min(RETRY_DELAY)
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
        let before = self.now();
        self.clock = (now, read);
        // A slow response sets the estimate back, and `run_due` ends when no job is due.
        if self.pass.is_some() {
            self.agenda.keep_due(before, self.now());
        }
    }

    /// Delays a job that is due but cannot start. The delay grows, and ends on a whole interval,
    /// so that such jobs are planned together. A continuous job must take over without that delay.
    pub(super) fn put_off(&mut self, id: JobId) {
        // The plan may have seen the lease held by a run that has since ended. No later event would
        // wake the job.
        if self.agenda.was_released(&id) {
            return self.agenda.set_due(id, self.now());
        }
        if self.has_waited_enough(&id.0) {
            return self.leave_to_holder(id);
        }
        let interval = i64::try_from(self.delay_step().as_micros()).unwrap_or(1);
        let is_continuous = self.agenda.list_of(&id).is_some_and(|it| self.slots.is_exempt(it));
        let longest = if is_continuous { 1 } else { LONGEST_DELAY };
        let intervals = i64::from(self.agenda.count_wait(&id).min(longest));
        self.agenda.set_due(id, (self.now() / interval + intervals).saturating_mul(interval));
    }

    /// The same for a job that is paused or rejected, which `run_due` does not wait for.
    pub(super) fn set_aside(&mut self, id: JobId) {
        self.give_way(&id.0, Some(id.clone()));
        match self.pass {
            Some(_) => self.agenda.set_due(id, i64::MAX),
            None => self.put_off(id),
        }
    }

    /// Logs an error that concerns one job alone.
    pub(super) fn reject(&mut self, id: JobId, error: &Error) {
        error!(target: TARGET, lease = %id.0, job = &*id.1, "not started: {error}");
        telemetry::start_failed(&id.1);
        self.reporting.count(|counts| counts.rejected += 1);
        self.set_aside(id);
    }

    pub(super) fn go_offline(&mut self, error: &Error) {
        self.is_online = false;
        self.pass.iter_mut().for_each(|pass| pass.note_failure(error, self.poll_interval));
        self.poll_soon(RETRY_DELAY);
        telemetry::scheduler_failed();
        if self.last_error.is_none_or(|at| at.elapsed() >= ERROR_INTERVAL) {
            self.last_error = Some(Instant::now());
            error!(target: TARGET, "scheduled jobs are delayed; retrying: {error}");
        }
    }

    pub(super) fn handle(&mut self, event: Event<'a, DB>) {
        match event {
            Event::Listed(index, source, Ok(list)) => {
                let invalid = self.agenda.reload(index, list, &self.shared.seen);
                self.queues.retain_jobs(|id| self.agenda.contains(id));
                self.reporting.count(|counts| counts.rejected += invalid as u64);
                if self.is_online {
                    self.amend();
                }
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
            Event::Polled(Ok(polled)) => self.polled(polled),
            Event::Polled(Err(error)) => {
                self.next_poll = Some(Instant::now() + self.poll_interval);
                self.go_offline(&error);
            }
            Event::Amended(amendments, is_done) => self.amended(amendments, &is_done),
            Event::Planned(candidates, decisions) => self.planned(candidates, decisions),
            Event::Acquired(candidates, held) => self.acquired(candidates, held),
            Event::Ran(list, id, due, on_track) => {
                self.slots.free(list, &id);
                self.agenda.note_release(&id.0);
                self.pass.iter_mut().for_each(|pass| pass.note_run(&id.0));
                self.give_way(&id.0, Some(id.clone()));
                // A job that has gone on past its next occurrence has completed long before now.
                let on_track = on_track.filter(|_| due > Some(self.now()));
                self.agenda.remember(&id, on_track.map(|it| it.done_at(self.now())));
                self.agenda.rest(id, due.unwrap_or(0).max(self.now()));
            }
            Event::NotStarted(list, id, why) => {
                self.slots.free(list, &id);
                // The pause may be of the whole job, and newer than the latest poll.
                if matches!(why, RunError::Paused(_)) && !self.agenda.is_paused(&id) {
                    self.poll_soon(REFILL_DELAY);
                }
                match why {
                    RunError::Fence(error) => return self.reject(id, &error),
                    RunError::Done(_) if id.2.is_some() => {
                        self.give_way(&id.0, Some(id.clone()));
                        return self.agenda.rest(id, i64::MAX);
                    }
                    RunError::Paused(_) | RunError::Superseded(_) => return self.set_aside(id),
                    RunError::Contended(_) => self.queues.join(&id.0, Some(id.clone())),
                    _ => self.give_way(&id.0, Some(id.clone())),
                }
                self.put_off(id);
            }
            Event::Requested(request, tried) => self.requested(request, tried),
            Event::Cancelled(request) => drop(self.inbox.tried.remove(&request.id)),
        }
    }

    fn polled(&mut self, polled: Polled) {
        let interval =
            if polled.pauses.is_empty() { self.poll_interval } else { self.delay_step() };
        self.next_poll = Some(Instant::now() + interval);
        let before = self.cursor.replace(cursor_after(&polled.requests));
        self.shared.pruning.note_activity();
        let has_all = before.iter().chain(&self.cursor).all(|it| *it == Cursor::default());
        // One poll does not end an outage, because the plans or the acquires may be what fails.
        if self.is_online && !self.is_planning && self.acquires == 0 {
            self.pass.iter_mut().for_each(Pass::note_recovery);
        }
        self.is_online = true;
        self.set_clock(polled.now, polled.received);
        self.agenda.set_pauses(polled.pauses, polled.now);
        if polled.changed.is_some() || self.retired_since.is_none() {
            self.retired_since = Some(polled.now);
        }
        for (lease, job) in polled.changed.into_iter().flatten() {
            self.agenda.replan(schedule_id(&lease, &job));
        }
        let longest = self.delay_step() * LONGEST_DELAY.into();
        self.queues.expire(RETRY_DELAY.max(longest * 2));
        if has_all {
            self.forget_ended_requests(&polled.requests);
        }
        self.receive(polled.requests, polled.received);
        self.review_requests(before.unwrap_or_default());
        self.cancel_orphans();
        self.report_shortage();
        self.amend();
    }
}
