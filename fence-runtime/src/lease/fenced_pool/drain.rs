//! Ends the sessions of a lease's fenced pools, and waits until they are gone.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use futures_util::future::{Either, select};
use tracing::warn;

use super::TARGET;
use crate::{
    base::{
        error::{Error, ErrorKind},
        model::lease::LeaseName,
    },
    db::{
        LeaseRow, Tables,
        connection::pool::Connections,
        markers::{Round, RoundResult, Session, drain_round},
    },
    lease::{
        keeper::timer::{Stopwatch, Timer},
        state::{active_run::Run, lease_query::run_query, shared::FenceState},
    },
};

/// A drain that still finds sessions after this time logs them.
const WARNING_DELAY: Duration = Duration::from_secs(2);
/// How long the server may refuse to end a session before the drain fails. The session may end by
/// itself, and MySQL refuses while it runs a trigger or a procedure of another definer.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between two rounds doubles from the first to the longest.
const FIRST_DELAY: Duration = Duration::from_millis(2);
const LONGEST_DELAY: Duration = Duration::from_millis(200);

pub(crate) struct Drain<'a> {
    pub(crate) connections: &'a Arc<Connections>,
    pub(crate) tables: &'a Arc<Tables>,
    pub(crate) timer: Timer<'a>,
    pub(crate) lease: &'a LeaseName,
    /// The drain stops if the lease has another owner token. It is empty after a revocation.
    pub(crate) owner: String,
    /// How long a session gets to close by itself.
    pub(crate) grace_period: Duration,
    /// The pool's owner in a log line, such as "an earlier run's".
    pub(crate) whose: &'static str,
    /// The start of an error's message.
    pub(crate) failed: &'static str,
}

pub(crate) enum Drained {
    /// No session has a marker.
    Empty,
    /// The lease has another owner. This is its row.
    Overtaken(Option<Box<LeaseRow>>),
    /// The database responds, but the sessions that the error names have not ended.
    Stuck(Error),
}

/// What the rounds so far have found.
struct Progress {
    started: Stopwatch,
    /// The sessions of the latest round.
    remaining: Vec<Session>,
    /// The sessions that the drain has terminated.
    ended: BTreeSet<i64>,
}

impl Progress {
    fn new() -> Self {
        Self { started: Stopwatch::start(), remaining: Vec::new(), ended: BTreeSet::new() }
    }
}

impl<'a> Drain<'a> {
    /// A drain that stops if `run` no longer owns the lease.
    pub(super) fn of_run(shared: &'a FenceState, run: &'a Run, grace_period: Duration) -> Self {
        Self {
            connections: &shared.connections,
            tables: &shared.tables,
            timer: shared.keeper.timer(),
            lease: &run.id.name,
            owner: run.id.owner.to_string(),
            grace_period,
            whose: "this run's",
            failed: "the run could not end the sessions of its fenced pool",
        }
    }

    /// Sends rounds until no session is left. The timeout starts after the first one, so that a
    /// slow query, as in a full pooler, does not fail the drain of a lease that has no sessions.
    pub(crate) async fn run(self, timeout: Duration) -> Result<Drained, Error> {
        let mut progress = Progress::new();
        match self.round(&mut progress).await? {
            Some(drained) => Ok(drained),
            None => self.finish(progress, timeout).await,
        }
    }

    /// As [`run`](Self::run), but the timeout includes the first round.
    pub(crate) async fn run_within(self, timeout: Duration) -> Result<Drained, Error> {
        self.finish(Progress::new(), timeout).await
    }

    /// Tells the server to end the sessions, and returns whether none needs to be waited for.
    pub(crate) async fn run_once(self) -> Result<bool, Error> {
        let mut progress = Progress::new();
        let is_done = self.round(&mut progress).await?.is_some();
        self.log(&progress.ended);
        Ok(is_done)
    }

    async fn finish(&self, mut progress: Progress, timeout: Duration) -> Result<Drained, Error> {
        let timed_out = pin!(self.timer.sleep(timeout));
        if let Either::Right((result, _)) =
            select(timed_out, pin!(self.repeat(&mut progress))).await
            && let Some(drained) = result?
        {
            return Ok(drained);
        }
        let error = self.not_ended(&progress.remaining, timeout);
        if progress.remaining.is_empty() { Err(error) } else { Ok(Drained::Stuck(error)) }
    }

    /// Returns `None` if the server keeps refusing to end a session.
    async fn repeat(&self, progress: &mut Progress) -> Result<Option<Drained>, Error> {
        let mut delay = FIRST_DELAY;
        let mut denied_since = None;
        let mut has_warned = false;
        loop {
            if let Some(drained) = self.round(progress).await? {
                return Ok(Some(drained));
            }
            if !has_warned && progress.started.elapsed() >= WARNING_DELAY {
                has_warned = true;
                self.log_wait(&progress.remaining);
            }
            if progress.remaining.iter().all(|session| !session.is_denied) {
                denied_since = None;
            } else if denied_since.get_or_insert_with(Stopwatch::start).elapsed() >= DENIAL_TIMEOUT
            {
                return Ok(None);
            }
            self.timer.sleep(delay).await;
            delay = (delay * 2).min(LONGEST_DELAY);
        }
    }

    /// Returns `None` if it has found sessions.
    async fn round(&self, progress: &mut Progress) -> Result<Option<Drained>, Error> {
        let ends_sessions = progress.started.elapsed() >= self.grace_period;
        let round = Round { lease: self.lease.clone(), owner: self.owner.clone(), ends_sessions };
        let found = run_query(self.connections, self.tables, self.failed, round, |link, round| {
            Box::pin(drain_round(link, round))
        });
        progress.remaining = match found.await.map_err(|error| error.of_lease(self.lease))? {
            RoundResult::OtherOwner(row) => return Ok(Some(Drained::Overtaken(row.map(Box::new)))),
            RoundResult::Sessions(sessions) => sessions,
        };
        if progress.remaining.is_empty() {
            self.log(&progress.ended);
            return Ok(Some(Drained::Empty));
        }
        if ends_sessions {
            let terminated = progress.remaining.iter().filter(|it| !it.is_denied);
            progress.ended.extend(terminated.map(|it| it.id));
        }
        Ok(None)
    }

    fn log(&self, ended: &BTreeSet<i64>) {
        if !ended.is_empty() {
            warn!(
                target: TARGET, lease = %self.lease, session_ids = list(ended.iter().copied()),
                "ended the database sessions of {} fenced pool", self.whose
            );
        }
    }

    fn log_wait(&self, remaining: &[Session]) {
        warn!(
            target: TARGET, lease = %self.lease,
            session_ids = list(remaining.iter().map(|it| it.id)),
            denied = remaining.iter().any(|it| it.is_denied),
            "waiting for the database sessions of {} fenced pool to end", self.whose
        );
    }

    fn not_ended(&self, remaining: &[Session], timeout: Duration) -> Error {
        let denied = list(remaining.iter().filter(|it| it.is_denied).map(|it| it.id));
        let cause = if let Some(sql) = self.tables.dialect.marker_sql()
            && !denied.is_empty()
        {
            format!(
                "this login may not end database session {denied}. Grant it {}, or end the session \
                 as an administrator{}",
                sql.grant, sql.same_login
            )
        } else if remaining.is_empty() {
            format!("the database did not respond within {timeout:.0?}")
        } else {
            format!(
                "database session {} did not end within {timeout:.0?}. The server may be rolling \
                 back a large transaction, so retry when the session has ended",
                list(remaining.iter().map(|session| session.id))
            )
        };
        Error::new(ErrorKind::Database, format!("{}, because {cause}", self.failed))
            .of_lease(self.lease)
    }
}

fn list(ids: impl Iterator<Item = i64>) -> String {
    Vec::from_iter(ids.map(|id| id.to_string())).join(", ")
}
