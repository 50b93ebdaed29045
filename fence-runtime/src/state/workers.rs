//! Waits until the workers of Citus have applied what the coordinator has committed.
//!
//! After a broken link, a worker applies a commit only when Citus repeats it. Until then a job
//! would read half of that commit, or none of it.

use std::{
    collections::{HashMap, HashSet},
    fmt, io,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Either, select},
};
use tokio::{sync::Mutex, time::sleep};
use tracing::warn;

use super::{
    active_run::Run,
    shared::{Shared, ask},
};
use crate::{
    backend::{
        Backend, Identity, Tables,
        distribution::{Distribution, PendingCommits, Topology, Worker},
    },
    connection::pool::Connections,
    error::Error,
    limits::{LONGEST_NOTE, jittered},
    model::lease::OnLost,
    run_state::loss::Loss,
    text::excerpt,
};

const FIRST_DELAY: Duration = Duration::from_millis(10);
const LONGEST_DELAY: Duration = Duration::from_secs(1);
const LOGGED_AFTER: Duration = Duration::from_secs(1);
const LONGEST_TIMEOUT: Duration = Duration::from_secs(600);

/// The cause of an error after a wait for workers.
#[derive(Debug)]
pub(crate) struct WorkersBehind(pub(crate) String);

impl WorkersBehind {
    /// `failed` is the start of the error message.
    pub(crate) fn into_error(self, id: &Identity, failed: &str) -> Error {
        id.named_in(Error::database(failed, io::Error::new(io::ErrorKind::TimedOut, self).into()))
    }

    pub(crate) fn is_cause_of(error: &Error) -> bool {
        let Some(sqlx::Error::Io(cause)) = error.as_sqlx() else { return false };
        cause.get_ref().is_some_and(|cause| cause.is::<Self>())
    }
}

impl fmt::Display for WorkersBehind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for WorkersBehind {}

impl<DB: Backend> Shared<DB> {
    /// Precedes a run, a transaction or a read. `failed` is the start of the error message.
    pub(crate) async fn await_workers(&self, id: &Identity, failed: &str) -> Result<(), Error> {
        let Some(workers) = &self.workers else { return Ok(()) };
        workers.wait(id).await.map_err(|why| WorkersBehind(why).into_error(id, failed))
    }

    /// Follows a commit, so that the job also sees its writes through a pool.
    ///
    /// A timeout is no error, because the job must not repeat what it has committed. The run loses
    /// its lease instead: a job that returns now succeeds, and any other cannot act on stale rows.
    /// A job with `OnLost::Signal` would continue after that loss, so it keeps waiting.
    pub(crate) async fn await_own_commit(&self, run: &Run) {
        let Some(workers) = &self.workers else { return };
        let mut end_of_job = self.end_of_job(run).boxed();
        while let Either::Left((Err(why), _)) = select(workers.wait(&run.id), &mut end_of_job).await
        {
            if run.lease.is_released() {
                return;
            }
            if run.lease.settings.on_lost == OnLost::Drop {
                return run.lease.lose(Loss::Unapplied(why.into()));
            }
        }
    }

    /// Resolves when the job is about to be dropped. It is polled once more before that, so a job
    /// that ends with its commit can still return.
    async fn end_of_job(&self, run: &Run) {
        tokio::select! {
            () = self.stopping.over() => {}
            () = run.state.lost(), if run.lease.settings.on_lost == OnLost::Drop => {}
            // The commit of a cancelled job ends in the background.
            () = self.runs_ended() => {}
        }
    }
}

/// The ID of each commit that is not applied yet, with its worker's name; or why that is unknown.
type Backlog = Result<HashMap<String, String>, String>;

pub(crate) struct Workers<DB: Backend> {
    connections: Arc<Connections<DB>>,
    tables: Arc<Tables>,
    timeout: Duration,
    /// Locked during a poll. All runs share one poll at a time, because the coordinator opens a
    /// new connection for each query to a worker.
    latest: Mutex<Poll>,
}

struct Poll {
    started: Instant,
    backlog: Backlog,
    /// These had applied every commit. They need no query while their digest stays the same, so a
    /// worker that is down stops jobs only if it may have missed a commit.
    up_to_date: HashSet<Worker>,
}

impl<DB: Backend> Workers<DB> {
    /// `None` unless the database is distributed.
    pub(crate) fn new(
        connections: &Arc<Connections<DB>>,
        tables: &Arc<Tables>,
        response_timeout: Duration,
    ) -> Option<Arc<Self>> {
        let Topology::Distributed { recovery_interval } = tables.topology else { return None };
        let latest = Poll {
            started: Instant::now(),
            backlog: Ok(HashMap::new()),
            up_to_date: HashSet::new(),
        };
        Some(Arc::new(Self {
            connections: connections.clone(),
            tables: tables.clone(),
            timeout: LONGEST_TIMEOUT.min(recovery_interval + response_timeout),
            latest: Mutex::new(latest),
        }))
    }

    /// Boxed, so that the futures of jobs on other databases do not grow.
    fn wait<'a>(self: &'a Arc<Self>, id: &'a Identity) -> BoxFuture<'a, Result<(), String>> {
        self.poll_until_applied(id).boxed()
    }

    async fn poll_until_applied(self: &Arc<Self>, id: &Identity) -> Result<(), String> {
        let started = Instant::now();
        let mut awaited = Awaited::default();
        let mut delay = FIRST_DELAY;
        let mut is_logged = false;
        loop {
            // In a task, so that a job that stops polling its future does not keep the lock.
            let polled = tokio::spawn(self.clone().backlog_after(Instant::now())).await;
            let backlog = polled.map_err(|error| error.to_string())?;
            let Some(obstacle) = awaited.obstacle(backlog) else { return Ok(()) };
            if started.elapsed() >= LOGGED_AFTER && !is_logged {
                warn!(lease = %id.name, timeout = ?self.timeout, "waiting, because {obstacle}");
                is_logged = true;
            }
            if started.elapsed() >= self.timeout {
                return Err(obstacle);
            }
            sleep(jittered(delay)).await;
            delay = LONGEST_DELAY.min(delay * 2);
        }
    }

    /// The result of a poll that has started after `time`.
    async fn backlog_after(self: Arc<Self>, time: Instant) -> Backlog {
        let mut latest = self.latest.lock().await;
        if latest.started <= time {
            let started = Instant::now();
            latest.backlog = self.read_backlog(&mut latest.up_to_date).await;
            latest.started = started;
        }
        latest.backlog.clone()
    }

    async fn read_backlog(&self, up_to_date: &mut HashSet<Worker>) -> Backlog {
        let failed = "the coordinator's list of commits could not be read";
        let workers = ask(&self.connections, &self.tables, failed, (), |link, ()| {
            Box::pin(DB::Protocol::workers_with_commits(link))
        });
        let workers = workers.await.map_err(|error| error.to_string())?;
        up_to_date.retain(|worker| workers.contains(worker));

        let mut backlog = HashMap::new();
        for worker in workers {
            if up_to_date.contains(&worker) {
                continue;
            }
            let pending = self.pending_commits(&worker).await?;
            if pending.is_empty() {
                up_to_date.insert(worker);
            } else {
                backlog.extend(pending.into_iter().map(|commit| (commit, worker.to_string())));
            }
        }
        Ok(backlog)
    }

    async fn pending_commits(&self, worker: &Worker) -> Result<Vec<String>, String> {
        let failed = "the query failed";
        let found = ask(&self.connections, &self.tables, failed, worker.clone(), |link, worker| {
            Box::pin(DB::Protocol::pending_commits(link, worker))
        });
        let cause = match found.await {
            Ok(PendingCommits::Listed(commits)) => return Ok(commits),
            Ok(PendingCommits::Unreachable(cause)) => excerpt(cause, LONGEST_NOTE),
            Err(error) => excerpt(error, LONGEST_NOTE),
        };
        Err(format!("{worker} is unreachable, and may have missed a commit ({cause})"))
    }
}

/// The commits that one wait is for: those that its first successful poll has found. Waiting for
/// later ones too would never end on a busy cluster.
#[derive(Default)]
struct Awaited(Option<HashSet<String>>);

impl Awaited {
    /// Why the wait must continue after a poll with this result.
    fn obstacle(&mut self, backlog: Backlog) -> Option<String> {
        let backlog = match backlog {
            Ok(backlog) => backlog,
            Err(why) => return Some(why),
        };
        let awaited = self.0.get_or_insert_with(|| backlog.keys().cloned().collect());
        let worker = awaited.iter().find_map(|commit| backlog.get(commit))?;
        Some(format!(
            "{worker} has not applied an earlier commit. Check its link to the coordinator; \
             `SELECT recover_prepared_transactions()` then repeats the commit at once"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_when_its_first_backlog_is_applied() {
        let backlog = |ids: &[&str]| Ok(ids.iter().map(|&id| (id.into(), "w1".into())).collect());
        let mut awaited = Awaited::default();
        assert_eq!(awaited.obstacle(Err("down".into())).as_deref(), Some("down"));
        assert!(awaited.obstacle(backlog(&["a", "b"])).is_some_and(|it| it.starts_with("w1 ")));
        assert!(awaited.obstacle(backlog(&["b", "c"])).is_some());
        assert_eq!(awaited.obstacle(backlog(&["c"])), None);
    }
}
