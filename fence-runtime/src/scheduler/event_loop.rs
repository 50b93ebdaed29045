//! Carries out the commands of the [core](super::core), and reports their results to it. Each query
//! and each run is a future that ends with a [`Response`], so none blocks another.
//!
//! | file | carries out |
//! |---|---|
//! | [`poll`](super::poll) | [`Command::Poll`] |
//! | [`planning`](super::planning) | [`Command::Plan`] |
//! | [`launch`](super::launch) | [`Command::Start`] |
//! | [`lists`](super::lists), [`reports`](super::reports) | reloads, and the status of idle jobs |
//! | [`live_names`](super::live_names) | the reports that show two jobs with one schedule |
//! | [`lost_work`](super::lost_work) | the check of finished items for lost commits |

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until};
use tracing::Instrument;

use super::{
    Setup,
    catalog::{Catalog, Round},
    clock::Clock,
    core::{Command, Config, Core, Event, JobId, Key, Mode, Outcome},
    finished::Expected,
    launch::{Batches, Ran},
    lingering::LingeringRuns,
    lists::{StartOrder, UserList},
    live_names::LiveNames,
    lost_work::LossCheck,
    pass::Pass,
    planning::{Candidate, Planned, Plans},
    poll::{Polled, Polling},
    reports::Reports,
    source::List,
};
use crate::{
    base::{
        error::Error,
        model::micros::micros,
        telemetry::{given_up::Hook, reporting::Reporting},
    },
    lease::{
        acquire::batch::BatchResponse,
        run_error::NotStarted,
        state::{active_run::Holding, shared::FenceState},
    },
    work::{plan::amend::Amendment, prune, sql::finished::Stored},
};

pub(super) type Task<'a> = BoxFuture<'a, Response<'a>>;
/// Moves a future to a tokio task of its own.
pub(super) type Spawn<'a> = fn(Task<'a>) -> Task<'a>;

pub(super) enum Response<'a> {
    Listed(UserList<'a>, Result<List<'a>, String>),
    Polled(Result<Polled, Error>),
    Planned(Plans<'a>),
    /// A batch may have waited long enough for further keys.
    FillEnded,
    BatchAcquired(Vec<Candidate<'a>>, Result<BatchResponse<Holding>, Error>),
    Acquired(Box<Candidate<'a>>, Result<Holding, NotStarted>),
    /// The key has changed since it got its slot, so no acquire was sent.
    Withdrawn(Key),
    Ran(Ran),
    /// The run has ended for the core, but the `rest` of its job must still be polled.
    Lingering {
        ran: Ran,
        rest: Task<'a>,
    },
    LingeringEnded,
    Amended {
        amendments: Vec<(JobId, Amendment)>,
        are_stored: Vec<bool>,
    },
    Cancelled {
        request_id: String,
    },
    NamesReported,
    CheckedForLoss(Vec<Expected>, Result<Vec<Stored>, Error>),
}

pub(super) struct EventLoop<'a> {
    pub(super) shared: Arc<FenceState>,
    pub(super) core: Core,
    pub(super) clock: Clock,
    pub(super) catalog: Catalog<'a>,
    /// The lists that are not being loaded.
    pub(super) lists: Vec<UserList<'a>>,
    pub(super) start_order: StartOrder<'a>,
    pub(super) round: Round,
    /// The plans that wait for a slot.
    pub(super) planned: HashMap<Key, Planned<'a>>,
    pub(super) batches: Batches<'a>,
    pub(super) lingering: LingeringRuns,
    pub(super) polling: Polling,
    pub(super) reports: Reports,
    pub(super) live_names: LiveNames,
    pub(super) loss_check: LossCheck,
    pub(super) reporting: Reporting,
    /// The state of `run_due`.
    pub(super) pass: Option<Pass>,
    /// Dropped at shutdown.
    pub(super) queries: FuturesUnordered<Task<'a>>,
    /// Awaited at shutdown, because they may hold a lease.
    pub(super) runs: FuturesUnordered<Task<'a>>,
    pub(super) spawn: Option<Spawn<'a>>,
    pub(super) poll_interval: Duration,
    pub(super) reload_interval: Duration,
}

impl<'a> EventLoop<'a> {
    pub(super) fn new(setup: Setup<'a>, mode: Mode) -> Self {
        let Setup { shared, sources, poll_interval, reload_interval, .. } = setup;
        let hook = setup.on_given_up.map(Hook::new).inspect(|hook| shared.add_hook(hook));
        let core = Core::new(Config {
            mode,
            concurrency: setup.concurrency,
            lists: sources.len(),
            continuous: setup.continuous,
            poll_interval: micros(poll_interval),
            seed: fastrand::u64(..),
        });
        Self {
            shared,
            core,
            clock: Clock::new(),
            catalog: Catalog::new(sources.len()),
            lists: UserList::all(sources),
            start_order: StartOrder::new(),
            round: 0,
            planned: HashMap::new(),
            batches: Batches::default(),
            lingering: LingeringRuns::new(setup.concurrency),
            polling: Polling::default(),
            reports: Reports::default(),
            live_names: LiveNames::default(),
            loss_check: LossCheck::AllowedFrom(0),
            reporting: Reporting { hook, ..Reporting::detached(true) },
            pass: None,
            queries: FuturesUnordered::new(),
            runs: FuturesUnordered::new(),
            spawn: None,
            poll_interval,
            reload_interval,
        }
    }

    pub(super) async fn run(self) {
        let span = self.shared.telemetry.fence_span();
        self.serve().instrument(span).await;
    }

    async fn serve(mut self) {
        prune::background::start(&self.shared);
        while !self.shared.is_closing() {
            let next_reload = self.reload_due_lists();
            let next_timer = self.tick();
            self.await_responses(next_reload.into_iter().chain(next_timer).min()).await;
        }
        self.drain().await;
    }

    /// Starts all that the core has to do. Returns the time of its next timer.
    pub(super) fn tick(&mut self) -> Option<Instant> {
        let now = Instant::now();
        for command in self.core.tick(self.clock.now()) {
            match command {
                Command::Poll(query) => self.start_poll(query),
                Command::Plan(batch) => self.plan(batch),
                Command::Start { key, may_batch } => self.acquire(key, may_batch),
                Command::Discard(key) => drop(self.planned.remove(&key)),
                Command::Retire(job) => self.catalog.retry_retirement(job),
            }
        }
        self.send_batches();
        let delay = self.core.next_timer()?.max(0).unsigned_abs();
        now.checked_add(Duration::from_micros(delay))
    }

    /// Returns after a response, at `wake`, or when the fence is closing.
    pub(super) async fn await_responses(&mut self, wake: Option<Instant>) {
        let shared = self.shared.clone();
        tokio::select! {
            Some(response) = self.runs.next() => self.handle(response),
            Some(response) = self.queries.next() => self.handle(response),
            () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
            () = shared.closing() => {}
        }
        // Jobs that end together free their slots for one batch.
        while let Some(Some(response)) = self.runs.next().now_or_never() {
            self.handle(response);
        }
    }

    pub(super) fn handle(&mut self, response: Response<'a>) {
        match response {
            Response::Listed(list, jobs) => self.listed(list, jobs),
            Response::Polled(Ok(polled)) => self.polled(polled),
            Response::Polled(Err(error)) => self.poll_failed(&error),
            Response::Planned(plans) => self.planned(plans),
            Response::BatchAcquired(candidates, held) => self.batch_acquired(candidates, held),
            Response::Acquired(candidate, Ok(holding)) => self.start_run(*candidate, holding),
            Response::Acquired(candidate, Err(why)) => self.not_acquired(candidate.key, why),
            Response::Withdrawn(key) => self.notify(Event::Ended(key, Outcome::Outdated)),
            Response::Ran(ran) => self.ran(ran),
            Response::Lingering { ran, rest } => {
                self.runs.push(rest);
                self.ran(ran);
            }
            Response::FillEnded | Response::LingeringEnded => {}
            Response::Amended { amendments, are_stored } => self.amended(amendments, &are_stored),
            Response::Cancelled { request_id } => self.cancelled(&request_id),
            Response::NamesReported => self.live_names.is_reporting = false,
            Response::CheckedForLoss(expected, stored) => self.checked_for_loss(expected, stored),
        }
    }

    /// Reports an event to the core.
    pub(super) fn notify(&mut self, event: Event) {
        self.core.handle(self.clock.now(), event);
    }

    /// Waits for all queries, and for those that their responses start.
    pub(super) async fn finish_queries(&mut self) {
        while let Some(response) = self.queries.next().await {
            self.handle(response);
        }
    }

    /// Waits for the running jobs, and starts no more.
    pub(super) async fn drain(&mut self) {
        self.queries.clear();
        // Dropping a response releases the leases in it.
        while let Some(response) = self.runs.next().await {
            if let Response::Lingering { rest, .. } = response {
                self.runs.push(rest);
            }
        }
    }

    /// Gives the user's code a tokio task of its own, if the scheduler was spawned.
    pub(super) fn isolated(&self, task: Task<'a>) -> Task<'a> {
        match self.spawn {
            Some(spawn) => spawn(task),
            None => task,
        }
    }
}
