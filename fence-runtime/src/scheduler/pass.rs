//! `run_due`: the scheduler's loop, with the rules by which it ends.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::StreamExt;
use tokio::time::{Instant, timeout};

use super::{
    Scheduler,
    agenda::JobId,
    event_loop::{Event, EventLoop},
    inbox::{REFILL_DELAY, job_of},
    requests::{self, Tried},
    source,
};
use crate::{
    backend::{Backend, requests::Cursor},
    error::{Error, ErrorKind},
    limits::FORGET_LIMIT,
    model::lease::LeaseName,
    plan::request::Request,
    prune,
    telemetry::reporting::DueRuns,
};

/// The delays of jobs that wait for a lease are multiples of this.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// In poll intervals: how long work waits for a lease that another process holds for other work.
const LEASE_WAIT: u32 = 20;
/// In poll intervals: how long the queries may keep failing.
const LONGEST_OUTAGE: u32 = 60;
/// How often a request is planned while it stays pending.
const REQUEST_TRIES: u8 = 3;
/// How long the end of the pass waits for calls of `on_given_up`.
const HOOK_WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Pass {
    /// By the database's clock.
    start: i64,
    /// Since when each lease has been waited for.
    waiting_since: HashMap<LeaseName, Instant>,
    request_tries: HashMap<String, u8>,
    /// A poll has found a request to start since the polls were last at their first page.
    has_found_request: bool,
    /// The polls have read all pending requests, and found none to start.
    are_requests_done: bool,
    failing_since: Option<Instant>,
    error: Option<Error>,
}

impl Pass {
    pub(super) fn note_failure(&mut self, error: &Error, poll_interval: Duration) {
        let failing = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        if failing >= poll_interval * LONGEST_OUTAGE {
            self.error = Some(Error::new(error.kind(), error.to_string()));
        }
    }

    pub(super) fn note_recovery(&mut self) {
        self.failing_since = None;
    }

    pub(super) fn note_run(&mut self, lease: &LeaseName) {
        self.waiting_since.remove(lease);
        self.note_recovery();
    }

    /// A request that is made during the pass is left to the next one, so that the pass ends.
    pub(super) fn wants(&self, request: &Request) -> bool {
        request.requested_at <= self.start
            && self.request_tries.get(&request.id).is_none_or(|tries| *tries < REQUEST_TRIES)
    }
}

pub(crate) async fn run_due<DB: Backend>(scheduler: Scheduler<'_, DB>) -> Result<DueRuns, Error> {
    if !scheduler.continuous.is_empty() {
        let message = "`run_due` cannot run a continuous job, which never ends. Give that job to a \
                       scheduler that uses `spawn` or `run`";
        return Err(Error::new(ErrorKind::Config, message));
    }
    let mut this = EventLoop::new(scheduler);
    this.poll_interval = this.poll_interval.min(POLL_INTERVAL);
    this.reporting.counts = Some(Arc::new(Mutex::default()));

    let listed = this.load_lists().await;
    let polled = requests::poll(this.shared.clone(), None, None).await?;
    this.pass = Some(Pass { start: polled.now, ..Pass::default() });
    this.handle(Event::Polled(Ok(polled)));
    let ran = this.run_pass().await;
    this.drain().await;
    if let Some(hook) = &this.reporting.hook {
        let _ = timeout(HOOK_WAIT, hook.idle()).await;
    }
    ran.and(listed)?;

    let mut counts = DueRuns::default();
    this.reporting.count(|so_far| counts = so_far.clone());
    // The process may end before background pruning begins.
    let _ = timeout(FORGET_LIMIT, prune::background::sweep_once(&this.shared)).await;
    Ok(counts)
}

impl<DB: Backend> EventLoop<'_, DB> {
    /// Leaves no list to reload. Returns the error of the first that has failed.
    async fn load_lists(&mut self) -> Result<(), Error> {
        let mut result = Ok(());
        for (_, index, mut list) in std::mem::take(&mut self.sources) {
            let jobs = source::load(&mut list).await;
            if let Err(cause) = &jobs {
                let message = format!("list {} could not be loaded: {cause}", index + 1);
                result = result.and(Err(Error::new(ErrorKind::Database, message)));
            }
            self.handle(Event::Listed(index, list, jobs));
        }
        self.sources.clear();
        result
    }

    async fn run_pass(&mut self) -> Result<(), Error> {
        while !self.shared.stopping.has_begun() {
            if self.shared.pool.is_closed() {
                return Err(Error::database("`run_due` has stopped", sqlx::Error::PoolClosed));
            }
            let Some(pass) = &mut self.pass else { break };
            pass.error.take().map_or(Ok(()), Err)?;
            let are_requests_done = pass.are_requests_done;
            if !self.is_online {
                self.poll_soon(POLL_INTERVAL);
            } else if self.runs.is_empty()
                && self.queries.is_empty()
                && !self.agenda.has_pending(self.now())
            {
                if are_requests_done {
                    self.store_amendments().await;
                    return Ok(());
                }
                self.poll_soon(REFILL_DELAY);
            }
            let wake = self.start_due();
            self.handle_next(wake).await;
        }
        let message = "a shutdown has ended `run_due`, so some work that is due may not have run";
        Err(Error::new(ErrorKind::ShuttingDown, message))
    }

    /// Stores why jobs were rejected, for as long as that gets anywhere.
    async fn store_amendments(&mut self) {
        let mut left = usize::MAX;
        while self.agenda.amendments.len() < left {
            left = self.agenda.amendments.len();
            self.amend();
            while let Some(event) = self.queries.next().await {
                self.handle(event);
            }
        }
    }

    pub(super) fn pass_start(&self) -> Option<i64> {
        self.pass.as_ref().map(|pass| pass.start)
    }

    /// Whether the pass gives up waiting for this lease. It always waits for its own runs.
    pub(super) fn has_waited_enough(&mut self, lease: &LeaseName) -> bool {
        let Some(pass) = self.pass.as_mut().filter(|_| !self.slots.has_run_on(lease)) else {
            return false;
        };
        let since = pass.waiting_since.entry(lease.clone()).or_insert_with(Instant::now);
        since.elapsed() >= self.poll_interval * LEASE_WAIT
    }

    /// Follows a try of a request, once its slot is free.
    pub(super) fn note_request(&mut self, request: &Request, tried: &Result<Tried, Error>) {
        if matches!(tried, Ok(Tried::Contended)) {
            if !self.has_waited_enough(&request.lease) {
                return;
            }
            self.reporting.count(|counts| counts.contended += 1);
        }
        let Some(pass) = &mut self.pass else { return };
        // It may only have changed, without a run.
        let has_advanced = matches!(tried, Ok(Tried::Advanced));
        if has_advanced {
            pass.note_run(&request.lease);
        }
        let tries = pass.request_tries.entry(request.id.clone()).or_default();
        *tries += if has_advanced { 1 } else { REQUEST_TRIES };
    }

    /// The process that holds the job's lease does its work, or else a later pass does.
    pub(super) fn leave_to_holder(&mut self, id: JobId) {
        // If this pass holds it for a request, the end of that has the job planned again.
        if !self.slots.has_run_on(&id.0) {
            self.reporting.count(|counts| counts.contended += 1);
        }
        self.set_aside(id);
    }

    /// Follows a poll that began at the cursor `from`.
    pub(super) fn review_requests(&mut self, from: Cursor) {
        let Some(pass) = &mut self.pass else { return };
        let has_request = self.inbox.queue.iter().any(|request| {
            let job = job_of(request);
            pass.wants(request) && self.agenda.contains(&job) && !self.agenda.is_paused(&job)
        });
        let is_first_page = from == Cursor::default();
        pass.has_found_request = has_request || (pass.has_found_request && !is_first_page);
        pass.are_requests_done = !pass.has_found_request && self.cursor == Some(Cursor::default());
    }
}
