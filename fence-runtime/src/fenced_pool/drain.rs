//! Ends the sessions of earlier runs' pools, and waits until they are gone.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use futures_util::future::{Either, select};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::{
    backend::{
        Backend, LeaseRow, Tables,
        markers::{Markers, Round, RoundResult, Session, drain_round},
    },
    connection::pool::Connections,
    error::{Error, ErrorKind},
    model::lease::LeaseName,
    state::lease_query::run_query,
};

const TARGET: &str = "fence_runtime::fenced_pool";

/// How long the server may refuse to end a session before the drain fails. The session may end by
/// itself, and MySQL refuses while it runs a trigger or a procedure of another definer.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between two rounds doubles from the first to the longest.
const FIRST_DELAY: Duration = Duration::from_millis(2);
const LONGEST_DELAY: Duration = Duration::from_millis(200);

pub(crate) struct Drain<'a, DB: Backend> {
    pub(crate) connections: &'a Arc<Connections<DB>>,
    pub(crate) tables: &'a Arc<Tables>,
    pub(crate) lease: &'a LeaseName,
    /// The drain stops if the lease has another owner token. It is empty after a revocation.
    pub(crate) owner: String,
    /// How long a session gets to close by itself.
    pub(crate) grace_period: Duration,
    pub(crate) timeout: Duration,
    pub(crate) rounds: Rounds,
    /// The start of an error's message.
    pub(crate) failed: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rounds {
    /// Does not wait for the sessions that it has told to end, and reports them as stuck.
    One,
    UntilEmpty,
}

pub(crate) enum Drained {
    /// No session has a marker.
    Empty,
    /// The lease has another owner. This is its row.
    Overtaken(Option<Box<LeaseRow>>),
    /// The database responds, but the sessions that the error names have not ended.
    Stuck(Error),
}

impl<DB: Backend> Drain<'_, DB> {
    pub(crate) async fn run(self) -> Result<Drained, Error> {
        let mut remaining = Vec::new();
        let finished =
            match select(pin!(sleep(self.timeout)), pin!(self.repeat(&mut remaining))).await {
                Either::Left(_) => None,
                Either::Right((result, _)) => Some(result),
            };
        let result = finished.unwrap_or_else(|| match &remaining[..] {
            [] => Err(self.not_ended(&[])),
            sessions => Ok(Drained::Stuck(self.not_ended(sessions))),
        });
        result.map_err(|error| error.of_lease(self.lease))
    }

    /// Sends rounds until one finds nobody. `remaining` has the sessions of the latest one.
    async fn repeat(&self, remaining: &mut Vec<Session>) -> Result<Drained, Error> {
        let started = Instant::now();
        let mut delay = FIRST_DELAY;
        let mut ended = BTreeSet::new();
        let mut denied_since = None;
        loop {
            let ends_sessions = started.elapsed() >= self.grace_period;
            *remaining = match self.round(ends_sessions).await? {
                RoundResult::OtherOwner(row) => return Ok(Drained::Overtaken(row.map(Box::new))),
                RoundResult::Sessions(sessions) => sessions,
            };
            if remaining.is_empty() {
                self.log(&ended);
                return Ok(Drained::Empty);
            }
            if ends_sessions {
                ended.extend(remaining.iter().filter(|it| !it.is_denied).map(|it| it.id));
            }
            if self.rounds == Rounds::One {
                self.log(&ended);
                return Ok(Drained::Stuck(self.not_ended(remaining)));
            }
            if remaining.iter().all(|session| !session.is_denied) {
                denied_since = None;
            } else if denied_since.get_or_insert_with(Instant::now).elapsed() >= DENIAL_TIMEOUT {
                return Ok(Drained::Stuck(self.not_ended(remaining)));
            }
            sleep(delay).await;
            delay = (delay * 2).min(LONGEST_DELAY);
        }
    }

    async fn round(&self, ends_sessions: bool) -> Result<RoundResult, Error> {
        let round = Round { lease: self.lease.clone(), owner: self.owner.clone(), ends_sessions };
        let found = run_query(self.connections, self.tables, self.failed, round, |link, round| {
            Box::pin(drain_round(link, round))
        });
        found.await
    }

    fn log(&self, ended: &BTreeSet<i64>) {
        if !ended.is_empty() {
            warn!(
                target: TARGET, lease = %self.lease, session_ids = list(ended.iter().copied()),
                "ended the database sessions of an earlier run's fenced pool"
            );
        }
    }

    fn not_ended(&self, remaining: &[Session]) -> Error {
        let denied = list(remaining.iter().filter(|it| it.is_denied).map(|it| it.id));
        let timeout = self.timeout;
        let cause = if let Some(sql) = DB::Protocol::MARKER_SQL
            && !denied.is_empty()
        {
            format!(
                "this login may not end database session {denied}. Grant it {}, or end the session \
                 as an administrator",
                sql.grant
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
