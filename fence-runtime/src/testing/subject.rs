//! The job under `assert_fenced`, and its runs. `bypasses` and `pool_writes` share this.

use std::{sync::Arc, time::Duration};

use sqlx::error::BoxDynError;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, timeout},
};

use super::{
    AssertFenced,
    explore::{latest_occurrence, reopen_work},
    loops::{Patience, Watcher, hint},
    make_due,
    trial::{SCENARIO_TIMEOUT, Trial, revoke},
};
use crate::{
    base::model::{
        fault::{Fault, Point},
        lease::{Lease, LeaseName},
        work::Work,
    },
    db::Backend,
    fence::Fence,
    job::FencedJob,
    lease::{run_error::RunError, state::injector::Injector},
    testing::sql::delete_attempts,
};

/// How long a task that the job has spawned and not awaited gets for its write.
const LEAST_TASK_GRACE_PERIOD: Duration = Duration::from_millis(50);
const LONGEST_TASK_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// How the runs without a fault have ended.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) enum Ending {
    #[default]
    Done,
    Failed(String),
    TimedOut,
}

pub(super) struct Subject<'a, J: FencedJob, S, F> {
    pub(super) fence: &'a Fence<J::Db>,
    pub(super) watcher: Arc<Watcher>,
    pub(super) name: &'static str,
    pub(super) has_fenced_pool: bool,
    /// The runs since the last [`reopen`](Self::reopen).
    pub(super) runs: Vec<Arc<Injector>>,
    setup: S,
    make_job: F,
    /// A job that was made after `setup`, and has not run yet.
    next: Option<J>,
    /// The work of all runs, if the job has a schedule.
    occurrence: Option<Work>,
}

impl<'a, DB: Backend, J, S, F> Subject<'a, J, S, F>
where
    J: FencedJob<Db = DB> + 'a,
    S: AsyncFnMut() -> Result<(), BoxDynError>,
    F: FnMut() -> J,
{
    /// Runs `setup` and makes the first job, whose options decide how it is tested.
    pub(super) async fn new(test: AssertFenced<'a, DB, S, F>) -> Result<Self, String> {
        let mut subject = Self {
            fence: test.fence,
            watcher: Watcher::new(&test.fence.shared, test.exempt),
            name: "",
            has_fenced_pool: false,
            runs: Vec::new(),
            setup: test.setup,
            make_job: test.job,
            next: None,
            occurrence: None,
        };
        subject.set_up().await?;
        let job = subject.next_job();
        let name = job.name();
        subject.has_fenced_pool = job.options().fenced_pool;
        subject.name = name;
        Ok(subject)
    }

    /// Runs `setup`, unless no job has run since its last call.
    pub(super) async fn set_up(&mut self) -> Result<(), String> {
        if self.next.is_some() {
            return Ok(());
        }
        (self.setup)().await.map_err(|error| format!("`setup` failed: {error}"))
    }

    /// The job of the next [`trial`](Self::trial).
    fn next_job(&mut self) -> &J {
        self.next.get_or_insert_with(&mut self.make_job)
    }

    pub(super) fn next_lease(&mut self) -> Result<LeaseName, String> {
        self.next_job().lease().lease_name().map_err(|error| error.to_string())
    }

    pub(super) async fn trial(
        &mut self,
        plan: Option<(Fault, Point)>,
    ) -> Result<Trial<'a, J>, String> {
        let fence = self.fence;
        if let Some(postponed) = self.runs.last().and_then(|it| it.run()) {
            make_due(fence, &postponed.id.name).await.map_err(|error| error.to_string())?;
        }
        let job = self.next.take().unwrap_or_else(&mut self.make_job);
        self.name = job.name();
        let mut options = job.options();
        if options.fenced_pool != self.has_fenced_pool {
            return Err(
                "only some of the jobs have `fenced_pool = true`. Test each by itself".into()
            );
        }
        let work = job.work();
        let is_scheduled = work.policy(self.name).is_ok_and(|policy| policy.schedule.is_some());
        if is_scheduled && self.occurrence.is_none() {
            self.occurrence = Some(latest_occurrence(fence, work.clone()).await?);
        }
        // A job with a generation renews every second, and would notice the takeover.
        options.generation = None;
        let trial = Trial::new(fence, options, self.occurrence.clone().unwrap_or(work), job, plan);
        self.runs.push(trial.injector.clone());
        let patience = if plan.is_some() { Patience::Brief } else { Patience::Undisturbed };
        Ok(trial.watched(&self.watcher, patience))
    }

    /// Runs the job without a fault until its work has ended, or the test has stopped its loop.
    pub(super) async fn run_to_end(&mut self) -> Result<Ending, String> {
        let attempts = async {
            while self.watcher.continues(Patience::Undisturbed, self.runs.len())? {
                let mut trial = self.trial(None).await?;
                match trial.finish().await {
                    Ok(_) | Err(RunError::GivenUp(_)) => break,
                    Err(RunError::Postponed { .. }) if trial.injector.is_stopped() => break,
                    Err(RunError::Postponed { .. }) => {}
                    Err(error) => {
                        return Ok(Ending::Failed(format!("{error:#}{}", hint(&trial.injector))));
                    }
                }
            }
            Ok(Ending::Done)
        };
        timeout(SCENARIO_TIMEOUT, Box::pin(attempts)).await.unwrap_or(Ok(Ending::TimedOut))
    }

    /// Deletes what fence has stored about the work, so that the next scenario does it again.
    pub(super) async fn reopen(&mut self) -> Result<(), String> {
        let fence = self.fence;
        let failed = "the job's work could not be reset";
        for injector in self.runs.drain(..) {
            let Some(run) = injector.run() else { continue };
            revoke(fence, &run).await?;
            reopen_work(fence, &injector).await.map_err(|error| format!("{failed}: {error}"))?;
            let deleted = fence
                .shared
                .run_query(failed, run.id.clone(), |link, id| Box::pin(delete_attempts(link, id)));
            deleted.await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

pub(super) fn alive_tasks() -> usize {
    Handle::current().metrics().num_alive_tasks()
}

/// Waits until the runtime has no more tasks than `before`. Some never end, such as that of a new
/// connection.
pub(super) async fn await_tasks(before: usize) {
    let deadline = Instant::now() + LONGEST_TASK_GRACE_PERIOD;
    sleep(LEAST_TASK_GRACE_PERIOD).await;
    while alive_tasks() > before && Instant::now() < deadline {
        sleep(LEAST_TASK_GRACE_PERIOD).await;
    }
}
