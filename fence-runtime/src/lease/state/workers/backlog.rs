//! Polls Citus for the commits that its workers have not applied. Concurrent runs share the polls.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use super::Scope;
use crate::{
    base::{limits::LONGEST_NOTE, text::excerpt},
    db::{
        Identity, Tables,
        connection::pool::Connections,
        distribution::{CommitId, Digest, PendingCommits, Topology, Worker},
    },
    lease::state::lease_query::run_query,
};

const LONGEST_TIMEOUT: Duration = Duration::from_secs(600);
const NOT_READ: &str = "the coordinator's list of commits could not be read";

/// The ID of each commit that is not applied yet, with its worker's name; or why that is unknown.
pub(super) type Backlog = Result<HashMap<String, String>, String>;
/// The IDs of prepared transactions on one worker, or why they are unknown.
type Prepared = Result<Vec<String>, String>;

pub(crate) struct Workers {
    connections: Arc<Connections>,
    tables: Arc<Tables>,
    pub(super) timeout: Duration,
    of_all: SharedPoll<Backlog>,
    known: Mutex<HashMap<Worker, Known>>,
}

#[derive(Default)]
struct Known {
    /// Of the records that the worker is known to have applied. If the coordinator has no others,
    /// the worker needs no query. So one that is down stops new runs only if it may be behind.
    applied: Digest,
    probe_key: Option<i64>,
    prepared: Arc<SharedPoll<Prepared>>,
}

/// Runs one poll at a time, so that a silent worker does not take all connections.
struct SharedPoll<T> {
    latest: tokio::sync::Mutex<Option<(Instant, T)>>,
}

impl<T> Default for SharedPoll<T> {
    fn default() -> Self {
        Self { latest: None.into() }
    }
}

impl<T: Clone> SharedPoll<T> {
    /// The result of a poll that has started after `time`.
    async fn after(&self, time: Instant, poll: impl Future<Output = T>) -> T {
        let mut latest = self.latest.lock().await;
        if let Some((_, result)) = latest.as_ref().filter(|(started, _)| *started > time) {
            return result.clone();
        }
        let started = Instant::now();
        let result = poll.await;
        *latest = Some((started, result.clone()));
        result
    }
}

impl Workers {
    /// `None` unless the database is distributed.
    pub(crate) fn new(
        connections: &Arc<Connections>,
        tables: &Arc<Tables>,
        response_timeout: Duration,
    ) -> Option<Arc<Self>> {
        let Topology::Distributed { recovery_interval } = tables.topology else { return None };
        Some(Arc::new(Self {
            connections: connections.clone(),
            tables: tables.clone(),
            timeout: LONGEST_TIMEOUT.min(recovery_interval + response_timeout),
            of_all: SharedPoll::default(),
            known: Mutex::default(),
        }))
    }

    pub(super) async fn backlog(self: Arc<Self>, id: Identity, scope: Scope) -> Backlog {
        match scope {
            Scope::All => self.of_all.after(Instant::now(), self.backlog_of_all()).await,
            Scope::Commit(commit) => self.backlog_of(id, commit).await,
        }
    }

    async fn backlog_of_all(&self) -> Backlog {
        let workers = run_query(&self.connections, &self.tables, NOT_READ, (), |link, ()| {
            Box::pin(link.dialect().workers_with_commits(link))
        });
        let workers = workers.await.map_err(|error| error.to_string())?;
        for (worker, known) in self.known().iter_mut() {
            // Citus has deleted all of this worker's records.
            if !workers.iter().any(|(listed, _)| listed == worker) {
                known.applied = 0;
            }
        }

        let mut backlog = HashMap::new();
        for (worker, digest) in workers {
            if self.known().get(&worker).is_some_and(|known| known.applied == digest) {
                continue;
            }
            let pending = self.pending_commits(&worker).await?;
            if pending.is_empty() {
                self.known().entry(worker).or_default().applied = digest;
            } else {
                backlog.extend(pending.into_iter().map(|gid| (gid, worker.to_string())));
            }
        }
        Ok(backlog)
    }

    async fn backlog_of(&self, id: Identity, commit: CommitId) -> Backlog {
        let records = run_query(
            &self.connections,
            &self.tables,
            NOT_READ,
            (id, commit),
            |link, (id, commit)| Box::pin(link.dialect().worker_commits(link, id, commit)),
        );
        let records = records.await.map_err(|error| error.to_string())?;
        let read_at = Instant::now();
        let mut backlog = HashMap::new();
        for record in &records {
            let poll = self.known().entry(record.worker.clone()).or_default().prepared.clone();
            if poll.after(read_at, self.prepared_on(&record.worker)).await?.contains(&record.gid) {
                backlog.insert(record.gid.clone(), record.worker.to_string());
            }
        }
        if backlog.is_empty() {
            // A record that is counted twice makes the digests differ, which costs one query.
            for record in records {
                self.known().entry(record.worker).or_default().applied += record.digest;
            }
        }
        Ok(backlog)
    }

    /// Includes every commit that the worker has not applied.
    async fn prepared_on(&self, worker: &Worker) -> Prepared {
        match self.probe(worker).await {
            Some(prepared) => Ok(prepared),
            None => self.pending_commits(worker).await,
        }
    }

    /// The key is kept only while it works, because its shard can move.
    async fn probe(&self, worker: &Worker) -> Option<Vec<String>> {
        let remembered = self.known().get_mut(worker)?.probe_key.take();
        let key = match remembered {
            Some(key) => key,
            None => {
                let found =
                    run_query(&self.connections, &self.tables, "", worker.clone(), |link, it| {
                        Box::pin(link.dialect().probe_key(link, it))
                    });
                found.await.ok()??
            }
        };
        let args = (worker.clone(), key);
        let prepared =
            run_query(&self.connections, &self.tables, "", args, |link, (worker, key)| {
                Box::pin(link.dialect().probe(link, worker, *key))
            });
        let prepared = prepared.await.ok()??;
        self.known().get_mut(worker)?.probe_key = Some(key);
        Some(prepared)
    }

    async fn pending_commits(&self, worker: &Worker) -> Prepared {
        let failed = "the query failed";
        let found =
            run_query(&self.connections, &self.tables, failed, worker.clone(), |link, worker| {
                Box::pin(link.dialect().pending_commits(link, worker))
            });
        let cause = match found.await {
            Ok(PendingCommits::Listed(commits)) => return Ok(commits),
            Ok(PendingCommits::Unreachable(cause)) => excerpt(cause, LONGEST_NOTE),
            Err(error) => excerpt(error, LONGEST_NOTE),
        };
        Err(format!("{worker} is unreachable, and may have missed a commit ({cause})"))
    }

    fn known(&self) -> MutexGuard<'_, HashMap<Worker, Known>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
