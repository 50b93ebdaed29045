//! `run_due`: runs the event loop until the core has finished, and counts the work that is left.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};
use tracing::Instrument;

use super::{
    Setup,
    core::{Core, JobId, Key, Mode, Obstacle, State},
    event_loop::EventLoop,
    planning::Candidate,
    source,
};
use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::PRUNE_TIMEOUT,
        telemetry::reporting::DueRuns,
    },
    work::{
        plan::{DueWork, rules::InPass},
        prune,
    },
};

/// The longest poll interval of a pass. Its wait for a lease lasts about 20 intervals.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// In poll intervals: how long the queries may keep failing.
const LONGEST_OUTAGE: u32 = 60;
/// How long the end of the pass waits for calls of `on_given_up`.
const HOOK_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Pass {
    /// By the database's clock.
    start: i64,
    /// The work that was due at each key's latest plan, if there was any.
    due: HashMap<Key, Vec<DueWork>>,
    /// The work keys that each job has run, by its schedule or for a request.
    attempted: HashMap<JobId, Arc<HashSet<String>>>,
    /// A poll has found a request for a job name that is in no list.
    pub(super) has_unknown_requests: bool,
    failing_since: Option<Instant>,
    error: Option<Error>,
}

impl Pass {
    pub(super) fn of_job(&self, job: &JobId) -> InPass {
        InPass {
            start: self.start,
            attempted: self.attempted.get(job).cloned().unwrap_or_default(),
        }
    }

    pub(super) fn note_due(&mut self, key: &Key, work: Vec<DueWork>) {
        if work.is_empty() {
            self.due.remove(key);
        } else {
            self.due.insert(key.clone(), work);
        }
    }

    pub(super) fn note_attempt(&mut self, candidate: &mut Candidate<'_>, work_key: &str) {
        // The run does not need the set. While it shares it, the insert would copy the whole set.
        candidate.job.scheduling.pass =
            Some(InPass { start: self.start, attempted: Arc::default() });
        let job = candidate.key.job();
        Arc::make_mut(self.attempted.entry(job).or_default()).insert(work_key.to_owned());
        self.note_recovery();
    }

    pub(super) fn note_failure(&mut self, error: &Error, poll_interval: Duration) {
        let failing = self.failing_since.get_or_insert_with(Instant::now).elapsed();
        if failing >= poll_interval * LONGEST_OUTAGE {
            self.fail(error);
        }
    }

    pub(super) fn fail(&mut self, error: &Error) {
        self.error = Some(Error::new(error.kind(), error.to_string()));
    }

    pub(super) fn note_recovery(&mut self) {
        self.failing_since = None;
    }

    /// Adds the units that were due and have not run. A unit can be due both by its schedule and by
    /// a request, and counts once.
    fn count_rest(&self, core: &Core, counts: &mut DueRuns) {
        let mut counted = HashSet::new();
        for (key, state) in core.states() {
            let Some(count) = count_for(state, counts) else { continue };
            let Some(due) = self.due.get(key) else {
                // What an invalid job has to do is unknown, so the job itself counts.
                if matches!(state, State::Blocked(Obstacle::Rejected, _)) {
                    *count += 1;
                }
                continue;
            };
            let attempted = self.of_job(&key.job()).attempted;
            for work in due.iter().filter(|work| !attempted.contains(&work.key)) {
                if counted.insert((key.lease(), &work.key)) {
                    *count += work.units;
                }
            }
        }
    }
}

/// The count for the due work of a key that has ended the pass in this state.
fn count_for(state: State, counts: &mut DueRuns) -> Option<&mut u64> {
    match state {
        State::Sleeping | State::Done => None,
        State::Blocked(obstacle, _) => Some(match obstacle {
            Obstacle::HeldElsewhere | Obstacle::RunningElsewhere => &mut counts.contended,
            Obstacle::Paused | Obstacle::Superseded => &mut counts.blocked,
            Obstacle::Rejected => &mut counts.rejected,
        }),
        // A pass does not finish while a key is in one of these states.
        State::New
        | State::Ready
        | State::Queued
        | State::Called
        | State::Planning
        | State::Planned
        | State::Acquiring
        | State::Running => Some(&mut counts.contended),
    }
}

pub(super) fn run_due(mut setup: Setup<'_>) -> BoxFuture<'_, Result<DueRuns, Error>> {
    Box::pin(async move {
        if !setup.continuous.is_empty() {
            let message = "`run_due` cannot run a continuous job, which never ends. Give that job \
                       to a scheduler that uses `spawn` or `run`";
            return Err(Error::new(ErrorKind::Config, message));
        }
        setup.poll_interval = setup.poll_interval.min(POLL_INTERVAL);
        let mut event_loop = EventLoop::new(setup, Mode::Pass);
        event_loop.reporting.counts = Some(Arc::default());
        let span = event_loop.shared.telemetry.fence_span();
        run_and_count(event_loop).instrument(span).await
    })
}

async fn run_and_count(mut event_loop: EventLoop<'_>) -> Result<DueRuns, Error> {
    let listed = event_loop.load_lists().await;
    event_loop.begin_pass().await?;
    let ran = event_loop.run_pass().await;
    event_loop.drain().await;
    if let Some(hook) = &event_loop.reporting.hook {
        let _ = timeout(HOOK_TIMEOUT, hook.idle()).await;
    }
    ran.and(listed)?;

    let mut counts = DueRuns::default();
    event_loop.reporting.count(|so_far| counts = so_far.clone());
    // The process may end before background pruning begins.
    let _ = timeout(PRUNE_TIMEOUT, prune::background::sweep_once(&event_loop.shared)).await;
    Ok(counts)
}

impl EventLoop<'_> {
    /// Returns the error of the first list that has failed.
    async fn load_lists(&mut self) -> Result<(), Error> {
        let mut result = Ok(());
        for mut list in std::mem::take(&mut self.lists) {
            let jobs = source::load(&mut list.source, &self.shared.telemetry).await;
            if let Err(cause) = &jobs {
                let message = format!("list {} could not be loaded: {cause}", list.index + 1);
                result = result.and(Err(Error::new(ErrorKind::Database, message)));
            }
            self.listed(list, jobs);
        }
        result
    }

    /// The first poll is not retried, so the call fails at once if the database is down.
    async fn begin_pass(&mut self) -> Result<(), Error> {
        let query = self.core.begin_poll();
        let polled = self.poll(query).await?;
        self.pass = Some(Pass { start: polled.now, ..Pass::default() });
        self.polled(polled);
        Ok(())
    }

    async fn run_pass(&mut self) -> Result<(), Error> {
        self.run_until_finished().await?;
        // After a rename, a poll finds the former name's requests only once the new name is bound.
        if self.pass.as_ref().is_some_and(|pass| pass.has_unknown_requests) {
            self.finish_queries().await;
            self.core.reread_requests();
            self.run_until_finished().await?;
        }
        if let Some(pass) = &self.pass {
            self.reporting.count(|counts| pass.count_rest(&self.core, counts));
        }
        for list in &self.lists {
            self.report_done_items(list.index);
        }
        self.store_amendments().await;
        Ok(())
    }

    async fn run_until_finished(&mut self) -> Result<(), Error> {
        loop {
            self.check_pass()?;
            // The core no longer knows the runs that linger.
            if self.core.is_finished() && self.runs.is_empty() {
                return Ok(());
            }
            let next_timer = self.tick();
            self.await_responses(next_timer).await;
        }
    }

    /// Returns an error if the pass must end early.
    fn check_pass(&mut self) -> Result<(), Error> {
        if self.shared.stopping.has_begun() {
            let message =
                "a shutdown has ended `run_due`, so some work that is due may not have run";
            return Err(Error::new(ErrorKind::ShuttingDown, message));
        }
        if self.shared.pool.is_closed() {
            return Err(Error::database("`run_due` has stopped", sqlx::Error::PoolClosed));
        }
        self.pass.as_mut().and_then(|pass| pass.error.take()).map_or(Ok(()), Err)
    }

    /// Stores why jobs were rejected, for as long as that makes progress.
    async fn store_amendments(&mut self) {
        self.finish_queries().await;
        loop {
            let before = self.catalog.amendments.len();
            self.amend();
            self.finish_queries().await;
            if self.catalog.amendments.len() >= before {
                return;
            }
        }
    }
}
