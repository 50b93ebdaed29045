//! The scenarios of `assert_fenced` for a job without a fenced pool. In each, no fenced transaction
//! can commit between two reads of the tables, so any difference is an unfenced write.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use sqlx::error::BoxDynError;
use tokio::time::timeout;

use super::{
    explore::caught,
    subject::{Ending, Subject, alive_tasks, await_tasks},
    trial::{SCENARIO_TIMEOUT, Trial, free, in_time, revoke},
};
use crate::{
    base::{
        model::fault::{Fault, Point},
        order::Order,
    },
    db::{
        Backend,
        connection::hooks::Hooked,
        contents::{self, Contents, TableName},
        held_commit::{self, Cutoff},
        leases,
    },
    job::FencedJob,
    lease::state::injector::Part,
};

/// How often the kit checks whether a guard has reached its commit.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How many of its possible faults get a scenario if the job has not ended.
const FAULTS_OF_AN_ENDLESS_JOB: usize = 50;

const NESTED: &str =
    "The test cannot judge a nested job, whose commits it does not stop. Test each job by itself";

/// What keeps fenced transactions from committing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    Takeover,
    /// The run keeps its lease, so it also enters its next transaction and passes `ctx.check`.
    FailingCommit,
    /// The same, but from inside a guard's closure, once its own transaction has committed.
    FailingCommitAfterGuard,
    /// Commits fail, and only then is a loop told to stop. A pause at the moment at which it sees
    /// the stop comes too late for a write that needs no further poll, as with a blocking driver.
    FailingCommitAtStop,
}

#[derive(Clone, Copy)]
struct Scenario {
    /// How many undisturbed runs postpone the work first.
    earlier_runs: usize,
    part: Part,
    obstacle: Obstacle,
    point: Point,
}

impl Scenario {
    /// Later points come first, so that a failure names the last point before the write.
    fn all(
        earlier_runs: usize,
        part: Part,
        possible: &[(Fault, Point)],
    ) -> impl Iterator<Item = Self> {
        possible.iter().rev().filter_map(move |&(fault, point)| {
            let obstacle = match (fault, point) {
                (Fault::Takeover, _) => Obstacle::Takeover,
                (
                    Fault::Crash,
                    Point::Start | Point::BeforeTransaction(_) | Point::AfterTransaction(_),
                ) => Obstacle::FailingCommit,
                _ => return None,
            };
            Some(Self { earlier_runs, part, obstacle, point })
        })
    }

    /// The scenario for the last moment at which a loop was between its transactions and reads.
    fn at_stop(earlier_runs: usize, possible: &[(Fault, Point)]) -> Option<Self> {
        let &(_, point) = possible.iter().rfind(|(_, point)| {
            matches!(point, Point::Start | Point::AfterRead(_) | Point::AfterTransaction(_))
        })?;
        let obstacle = Obstacle::FailingCommitAtStop;
        Some(Self { earlier_runs, part: Part::BeforeStop, obstacle, point })
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.earlier_runs > 0 {
            write!(f, "run {}, ", self.earlier_runs + 1)?;
        }
        if self.part == Part::AfterStop {
            f.write_str("counted from the stop of its loop, ")?;
        }
        match (self.obstacle, self.point) {
            (Obstacle::Takeover, point) => write!(f, "takeover {point}"),
            (Obstacle::FailingCommitAtStop, point) => write!(f, "stop {point}"),
            (_, Point::BeforeTransaction(n)) => write!(f, "failed commit of transaction {n}"),
            (_, Point::Commit(n)) => {
                write!(f, "after the commit in the closure of transaction {n}")
            }
            (_, point) => write!(f, "commits disabled {point}"),
        }
    }
}

/// What the job does without a fault.
#[derive(Clone, Default)]
struct Undisturbed {
    scenarios: Vec<Scenario>,
    changed: BTreeSet<String>,
    nested: BTreeSet<String>,
    has_steps: bool,
    commits: bool,
    ending: Ending,
}

/// A run that is not being polled, and the tables at that moment.
struct Paused<'a, J: FencedJob> {
    trial: Trial<'a, J>,
    before: Contents,
}

pub(super) struct Search<'a, J: FencedJob, S, F> {
    subject: Subject<'a, J, S, F>,
    conn: Box<dyn Hooked>,
    /// The fencing token of each lease after the last `setup`.
    tokens: BTreeMap<String, i64>,
    /// The latest scenario had to stop or drop the job.
    is_endless: bool,
}

impl<'a, DB: Backend, J, S, F> Search<'a, J, S, F>
where
    J: FencedJob<Db = DB> + 'a,
    S: AsyncFnMut() -> Result<(), BoxDynError>,
    F: FnMut() -> J,
{
    pub(super) async fn run(mut subject: Subject<'a, J, S, F>) -> Result<(), String> {
        free(subject.fence, &subject.next_lease()?, Duration::ZERO).await;
        let conn = subject.watcher.connect().await?;
        let mut search = Self { subject, conn, tokens: BTreeMap::new(), is_endless: false };

        // A table that cannot be compared fails the test before the job runs.
        search.contents().await?;
        // A write that `setup` does not undo changes a table only in the very first run.
        let opening = Scenario {
            earlier_runs: 0,
            part: Part::BeforeStop,
            obstacle: Obstacle::FailingCommit,
            point: Point::Start,
        };
        let opened = Box::pin(search.test(opening)).await;
        let name = search.subject.name;
        let opened = opened.map_err(|cause| format!("job `{name}`, {opening}: {cause}"));
        // Later scenarios would name a point closer to the write, but this job takes long.
        if search.is_endless {
            opened.clone()?;
        }
        search.subject.reopen().await?;
        let first = Box::pin(search.run_undisturbed()).await?;
        let second = match first.ending {
            Ending::TimedOut => first.clone(),
            _ => Box::pin(search.run_undisturbed()).await?,
        };
        for scenario in second.scenarios {
            let tested = Box::pin(search.test(scenario)).await;
            tested.map_err(|cause| format!("job `{name}`, {scenario}: {cause}"))?;
            search.subject.reopen().await?;
        }
        search.conn.close().await;
        for ending in [first.ending, second.ending] {
            let error = match ending {
                Ending::Done => continue,
                Ending::Failed(error) => error,
                Ending::TimedOut => search.subject.watcher.not_ended(),
            };
            return opened.and(Err(format!("job `{name}`, without a fault: {error}")));
        }
        opened?;
        // A nested job may have a new lease in each run.
        if first.nested.len() > second.nested.len()
            && let Some(lease) = first.nested.difference(&second.nested).next()
        {
            return Err(format!(
                "job `{name}`: a job on lease {lease:?} ran only during its first run. {NESTED}"
            ));
        }
        // An unfenced write of the first run would change nothing in the scenarios.
        if let Some(table) = first.changed.difference(&second.changed).next() {
            let fix = if search.subject.watcher.is_endless_writer() {
                "Undo it in `setup`, and let the loop make it in its first rounds"
            } else {
                "Undo it in `setup`"
            };
            return Err(format!(
                "job `{name}` changed table {table:?} only in its first run, so that write was not \
                 tested. {fix}"
            ));
        }
        // A transaction that matches no row has skipped whatever the job does for each row.
        if !first.commits || first.changed.is_empty() && !first.has_steps {
            return Err(format!("job `{name}` committed nothing. Give it work in `setup`"));
        }
        Ok(())
    }

    /// Runs the job without a fault until its work has ended.
    async fn run_undisturbed(&mut self) -> Result<Undisturbed, String> {
        self.set_up().await?;
        let before = self.contents().await?;
        let tasks = alive_tasks();
        let ending = self.subject.run_to_end().await?;
        let mut found = Undisturbed { ending, ..Undisturbed::default() };
        for (earlier_runs, run) in self.subject.runs.iter().enumerate() {
            if found.ending == Ending::TimedOut {
                run.stop(FAULTS_OF_AN_ENDLESS_JOB);
            }
            found.scenarios.extend(Scenario::all(earlier_runs, Part::BeforeStop, &run.possible()));
            let after_stop = run.possible_after_stop();
            found.scenarios.extend(Scenario::all(earlier_runs, Part::AfterStop, &after_stop));
            if run.is_stopped() && found.ending != Ending::TimedOut {
                found.scenarios.extend(Scenario::at_stop(earlier_runs, &run.possible()));
            }
            for point in run.guarded_commits() {
                let obstacle = Obstacle::FailingCommitAfterGuard;
                let part = Part::BeforeStop;
                found.scenarios.push(Scenario { earlier_runs, part, obstacle, point });
            }
            found.commits |= run.commits();
            found.has_steps |= !run.path().started.is_empty();
        }
        await_tasks(tasks).await;
        found.scenarios.order_by_key(|scenario| scenario.obstacle);
        found.changed = changed_tables(&before, &self.contents().await?);
        found.nested = self.nested_leases().await?;
        self.subject.reopen().await?;
        Ok(found)
    }

    /// An unfenced write is reported before a timeout.
    async fn test(&mut self, scenario: Scenario) -> Result<(), String> {
        let paused = in_time(Box::pin(self.pause_for(scenario))).await?;
        let Some(Paused { mut trial, before }) = paused else { return Ok(()) };
        let injector = trial.injector.clone();
        let run = injector.run().ok_or("the job has not started")?;
        let tasks = alive_tasks();
        let fence = self.subject.fence;
        let continued = async move {
            if scenario.obstacle == Obstacle::FailingCommitAtStop {
                trial.injector.stop(usize::MAX);
            }
            if scenario.obstacle != Obstacle::Takeover {
                trial.injector.fail_commits();
                if trial.pause().await.is_err() {
                    return Ok(());
                }
            }
            revoke(fence, &run).await?;
            drop(trial.resume(&run).await);
            Ok::<_, String>(())
        };
        let ended = timeout(SCENARIO_TIMEOUT, Box::pin(caught("the job", continued))).await;
        self.is_endless = ended.is_err() || injector.is_stopped();
        await_tasks(tasks).await;
        // A job may unwrap the error that the scenario causes.
        let ended = ended.map(|ended| ended.unwrap_or(Ok(())));
        if let Ok(Err(error)) = ended {
            return Err(error);
        }
        compare(&before, &self.contents().await?, &self.nested_leases().await?)?;
        ended.map(drop).map_err(|_| self.subject.watcher.not_ended())
    }

    async fn pause_for(&mut self, scenario: Scenario) -> Result<Option<Paused<'a, J>>, String> {
        self.set_up().await?;
        for _ in 0..scenario.earlier_runs {
            drop(self.subject.trial(None).await?.finish().await);
        }
        // A run can pause for a crash at any point, and for a takeover only without a lock.
        match scenario.obstacle {
            Obstacle::Takeover => self.pause_at(Fault::Takeover, scenario).await,
            Obstacle::FailingCommit | Obstacle::FailingCommitAtStop => {
                self.pause_at(Fault::Crash, scenario).await
            }
            Obstacle::FailingCommitAfterGuard => self.pause_in_guard(scenario.point).await,
        }
    }

    /// `None`: the point cannot be tested, and the run has ended.
    async fn pause_at(
        &mut self,
        fault: Fault,
        scenario: Scenario,
    ) -> Result<Option<Paused<'a, J>>, String> {
        let mut trial = self.subject.trial(Some((fault, scenario.point))).await?;
        trial.injector.plan_in(scenario.part);
        let reached = trial.reach().await.map_err(|cause| {
            format!("{cause}. Make `setup` restore everything that decides what the job does")
        })?;
        if reached.is_none() {
            return Ok(None);
        }
        // A concurrent commit of the job would look like an unfenced write.
        if trial.injector.is_committing() {
            trial.injector.resume();
            drop(trial.finish().await);
            return Ok(None);
        }
        Ok(Some(Paused { trial, before: self.contents().await? }))
    }

    /// The same for the moment at which a guard has committed, but its closure has no response yet.
    async fn pause_in_guard(&mut self, commit: Point) -> Result<Option<Paused<'a, J>>, String> {
        let failed = |error| format!("the guard's commit could not be delayed: {error}");
        let mut trial = self.subject.trial(None).await?;
        trial.injector.hold_commit(commit);
        held_commit::hold(self.conn.conn()).await.map_err(failed)?;
        while !held_commit::is_reached(self.conn.conn()).await.map_err(failed)? {
            if timeout(COMMIT_POLL_INTERVAL, trial.finish()).await.is_ok() {
                held_commit::release(self.conn.conn()).await.map_err(failed)?;
                return Ok(None);
            }
        }
        let tables = &self.subject.fence.shared.tables;
        let cutoff = held_commit::finish(self.conn.conn(), tables).await.map_err(failed)?;
        if cutoff.is_none() || trial.injector.is_committing() {
            drop(trial.finish().await);
            return Ok(None);
        }
        // A closure on another thread is not paused, and may have written already.
        Ok(Some(Paused { trial, before: self.contents_until(cutoff).await? }))
    }

    async fn set_up(&mut self) -> Result<(), String> {
        in_time(Box::pin(self.subject.set_up())).await?;
        self.tokens = self.read_tokens().await?;
        Ok(())
    }

    async fn read_tokens(&self) -> Result<BTreeMap<String, i64>, String> {
        let failed = "the leases could not be read";
        let shared = &self.subject.fence.shared;
        let rows =
            shared.run_query(failed, (), |link, ()| Box::pin(leases::select(link, None))).await;
        let rows = rows.map_err(|error| error.to_string())?;
        Ok(rows.into_iter().map(|row| (row.name, row.token)).collect())
    }

    /// The leases that other jobs have acquired since `setup`, through any fence or task.
    async fn nested_leases(&self) -> Result<BTreeSet<String>, String> {
        let mut tokens = self.read_tokens().await?;
        tokens.retain(|lease, token| self.tokens.get(lease) != Some(token));
        for run in self.subject.runs.iter().filter_map(|it| it.run()) {
            tokens.remove(run.id.name.as_str());
        }
        Ok(tokens.into_keys().collect())
    }

    async fn contents(&mut self) -> Result<Contents, String> {
        self.contents_until(None).await
    }

    async fn contents_until(&mut self, cutoff: Option<Cutoff>) -> Result<Contents, String> {
        let tables = &self.subject.fence.shared.tables;
        let exempt = &self.subject.watcher.exempt;
        in_time(Box::pin(contents::read(self.conn.conn(), tables, exempt, cutoff))).await
    }
}

fn changed_tables(before: &Contents, after: &Contents) -> BTreeSet<String> {
    let tables = before.keys().chain(after.keys());
    let changed = tables.filter(|table| before.get(table) != after.get(table));
    changed.map(TableName::qualified).collect()
}

fn compare(before: &Contents, after: &Contents, nested: &BTreeSet<String>) -> Result<(), String> {
    let names = changed_tables(before, after);
    if names.is_empty() {
        return Ok(());
    }
    let names = Vec::from_iter(names.iter().map(|name| format!("table {name:?}"))).join(" and ");
    if let Some(lease) = nested.first() {
        return Err(format!(
            "{names} changed, and a job on lease {lease:?} has run. {NESTED}, or leave out the \
             nested job's tables with `.except(…)`"
        ));
    }
    Err(format!(
        "an unfenced write changed {names}. Run it on the connection of a fenced transaction, or \
         allow it with `.except(…)`"
    ))
}
