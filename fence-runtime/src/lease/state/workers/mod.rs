//! Waits until the workers of Citus have applied what the coordinator has committed.
//!
//! After a broken link, a worker applies a commit only when Citus repeats it. Until then a job
//! would read half of that commit, or none of it. Before a run, fence waits for the commits of all
//! applications. Inside a run, it waits only for that run's own.

mod backlog;
mod own_commits;

use std::{
    collections::HashSet,
    fmt, io,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Either, select},
};
use tokio::time::sleep;
use tracing::warn;

use self::backlog::Backlog;
pub(crate) use self::{
    backlog::Workers,
    own_commits::{OwnCommits, Scope},
};
use super::{active_run::Run, shared::FenceState};
use crate::{
    base::{error::Error, limits::jittered, model::lease::OnLost},
    db::{Identity, Outcome},
    lease::run_state::loss::Loss,
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::state::workers";

const FIRST_DELAY: Duration = Duration::from_millis(10);
const LONGEST_DELAY: Duration = Duration::from_secs(1);
const LOG_DELAY: Duration = Duration::from_secs(1);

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

impl FenceState {
    /// Precedes a run. `failed` is the start of the error message.
    pub(crate) async fn await_workers(&self, id: &Identity, failed: &str) -> Result<(), Error> {
        let Some(workers) = &self.workers else { return Ok(()) };
        workers.wait(id, &Scope::All).await.map_err(|why| WorkersBehind(why).into_error(id, failed))
    }

    /// Precedes a transaction or a read. Usually the run has already waited for each commit.
    pub(crate) async fn await_earlier_commits(&self, run: &Run, failed: &str) -> Result<(), Error> {
        let Some(workers) = &self.workers else { return Ok(()) };
        for commit in run.commits.unconfirmed() {
            let waited = workers.wait(&run.id, &commit).await;
            waited.map_err(|why| WorkersBehind(why).into_error(&run.id, failed))?;
        }
        Ok(())
    }

    /// Precedes a commit, because another branch of the job can read before its response arrives.
    pub(crate) fn expect_commit(&self, run: &Run, commit: &Scope) {
        if self.workers.is_some() {
            run.commits.add(commit.clone());
        }
    }

    /// Follows a commit, so that the job also sees its writes through a pool.
    ///
    /// A timeout is no error, because the job must not repeat what it has committed. The run loses
    /// its lease instead: a job that returns now succeeds, and any other cannot act on stale rows.
    /// A job with `OnLost::Signal` would continue after that loss, so it keeps waiting.
    pub(crate) async fn await_own_commit(&self, run: &Run, commit: &Scope, outcome: Outcome) {
        let Some(workers) = &self.workers else { return };
        match outcome {
            Outcome::Committed => {}
            Outcome::RolledBack => return run.commits.remove(commit),
            Outcome::Unknown => return run.commits.add(Scope::All),
        }
        let _wait = run.commits.begin_wait();
        let mut end_of_job = self.end_of_job(run).boxed();
        while let Either::Left((waited, _)) =
            select(workers.wait(&run.id, commit), &mut end_of_job).await
        {
            let Err(why) = waited else { return run.commits.remove(commit) };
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

impl Workers {
    /// Boxed, so that the futures of jobs on other databases do not grow.
    fn wait<'a>(
        self: &'a Arc<Self>,
        id: &'a Identity,
        scope: &'a Scope,
    ) -> BoxFuture<'a, Result<(), String>> {
        self.poll_until_applied(id, scope).boxed()
    }

    async fn poll_until_applied(
        self: &Arc<Self>,
        id: &Identity,
        scope: &Scope,
    ) -> Result<(), String> {
        let started = Instant::now();
        let mut awaited = Awaited::default();
        let mut delay = FIRST_DELAY;
        let mut is_logged = false;
        loop {
            // In a task, so that a job that stops polling its future does not keep a lock.
            let polled =
                tokio::spawn(self.clone().backlog(id.clone(), scope.clone()).boxed()).await;
            let backlog = polled.map_err(|error| error.to_string())?;
            let Some(obstacle) = awaited.obstacle(backlog) else { return Ok(()) };
            if started.elapsed() >= LOG_DELAY && !is_logged {
                warn!(
                    target: TARGET,
                    lease = %id.name, timeout = ?self.timeout,
                    "waiting, because {obstacle}"
                );
                is_logged = true;
            }
            if started.elapsed() >= self.timeout {
                return Err(obstacle);
            }
            sleep(jittered(delay)).await;
            delay = LONGEST_DELAY.min(delay * 2);
        }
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
            "{worker} has not applied an earlier commit. Check its link to the coordinator; a \
             superuser can then repeat the commit with `SELECT recover_prepared_transactions()`"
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
