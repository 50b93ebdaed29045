//! The test kit's hooks: they record the points that a run reaches, and inject one fault.

use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak, atomic::Ordering::SeqCst},
};

use futures_util::FutureExt;
use tokio::{
    sync::watch,
    task::{coop::consume_budget, unconstrained},
};

pub(crate) use self::stop::Part;
use super::step_path::StepPath;
#[cfg(feature = "postgres")]
use crate::db::{guard::FAIL_COMMIT, held_commit::WAIT_AT_COMMIT};
#[cfg(feature = "steps")]
use crate::{base::error::Error, lease::run_state::Event};
use crate::{
    base::model::{
        fault::{Fault, Point},
        lease::OwnerToken,
    },
    db::End,
    lease::state::active_run::Run,
};

mod stop;

/// The runs of a fence that are under test. The hooks ignore all others.
#[derive(Default)]
pub(crate) struct Injectors(Mutex<HashMap<OwnerToken, Weak<Injector>>>);

impl Injectors {
    pub(crate) fn attach(&self, run: &Arc<Run>, injector: &Arc<Injector>) {
        run.is_under_test.store(true, SeqCst);
        injector.update(|state| state.run = Some(run.clone()));
        let mut runs = self.runs();
        runs.retain(|_, injector| injector.strong_count() > 0);
        runs.insert(run.id.owner, Arc::downgrade(injector));
    }

    pub(crate) async fn before(&self, run: &Run, kind: Kind) -> Hooks {
        let Some(injector) = self.of(run) else { return Hooks::default() };
        let number = injector.update(|state| {
            if kind == Kind::Fenced {
                state.path.transaction_begun();
            }
            let begun = if kind == Kind::Fenced { &mut state.fenced } else { &mut state.reads };
            *begun += 1;
            *begun
        });
        let (before, inside, after) = match kind {
            Kind::Fenced => (
                Point::BeforeTransaction(number),
                Point::Commit(number),
                Point::AfterTransaction(number),
            ),
            Kind::Read { .. } => {
                (Point::BeforeRead(number), Point::InRead(number), Point::AfterRead(number))
            }
        };
        injector.pass(before).await;
        let locks = usize::from(kind != Kind::Read { may_block_writers: false });
        injector.update(|state| state.locks += locks);
        Hooks(Some(Open { injector, inside, after, locks }))
    }

    /// Returns the effect's number, or the error with which its closure is to fail.
    #[cfg(feature = "steps")]
    pub(crate) async fn before_effect(&self, run: &Run, name: &Arc<str>) -> Result<u32, Error> {
        let Some(injector) = self.of(run) else { return Ok(0) };
        let number = injector.update(|state| {
            state.effects += 1;
            state.effects
        });
        if injector.pass(Point::BeforeEffect(number)).await != Some(Fault::FailedEffect) {
            return Ok(number);
        }
        // The run must leave its records to a successor, as if it crashed before its last commit.
        run.state.apply(Event::CutShort);
        Err(injector.fail_effect(name))
    }

    #[cfg(feature = "steps")]
    pub(crate) fn note_path(&self, run: &Run, change: impl FnOnce(&mut StepPath)) {
        if let Some(injector) = self.of(run) {
            injector.update(|state| change(&mut state.path));
        }
    }

    #[cfg(feature = "steps")]
    pub(crate) async fn after_effect(
        &self,
        run: &Run,
        name: &Arc<str>,
        number: u32,
    ) -> Result<(), Error> {
        let Some(injector) = self.of(run) else { return Ok(()) };
        if injector.pass(Point::AfterEffect(number)).await == Some(Fault::FailedEffect) {
            return Err(injector.fail_effect(name));
        }
        injector.update(|state| state.path.effect_succeeded(name));
        Ok(())
    }

    /// The run has derived an idempotency key that does not depend on its work key.
    pub(crate) fn note_key(&self, run: &Run, step: &str) {
        if let Some(injector) = self.of(run) {
            injector.update(|state| state.keys.push(step.to_owned()));
        }
    }

    pub(crate) fn of(&self, run: &Run) -> Option<Arc<Injector>> {
        self.runs().get(&run.id.owner).and_then(Weak::upgrade)
    }

    fn runs(&self) -> MutexGuard<'_, HashMap<OwnerToken, Weak<Injector>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Fenced,
    Read { may_block_writers: bool },
}

/// Follows one run.
pub(crate) struct Injector(watch::Sender<State>);

#[derive(Default)]
struct State {
    plan: Option<(Fault, Point)>,
    phase: Phase,
    run: Option<Arc<Run>>,
    /// Every fault that was possible so far.
    possible: Vec<(Fault, Point)>,
    fenced: u32,
    reads: u32,
    #[cfg(feature = "steps")]
    effects: u32,
    /// See [`Injectors::note_key`].
    keys: Vec<String>,
    path: StepPath,
    /// The open transactions that a takeover would wait for.
    locks: usize,
    /// The commits of guards. No fault is possible there, because another driver sends them.
    guarded_commits: Vec<Point>,
    /// See [`Injector::hold_commit`].
    held_commit: Option<Point>,
    /// See [`Injector::fail_commits`].
    fails_commits: bool,
    /// The commits that the kit can no longer stop, and that have not ended.
    committing: Vec<Point>,
    has_reached_plan: bool,
    /// The [looks](Injectors::look_for_stop) that have not ended, and whether one has.
    open_looks: usize,
    has_looked: bool,
    /// See [`Injector::stop`].
    is_stopped: bool,
    /// Where the run is, and where its fault is planned.
    part: Part,
    planned_part: Part,
    possible_after_stop: Vec<(Fault, Point)>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Planned,
    /// The planned point was reached. A takeover stays due while transactions are open.
    Due,
    /// The run waits for the kit to take its lease or drop it.
    Paused,
    Injected,
    Dropped,
}

impl Injector {
    pub(crate) fn new(plan: Option<(Fault, Point)>) -> Arc<Self> {
        Arc::new(Self(watch::Sender::new(State { plan, ..State::default() })))
    }

    /// `None` until the job starts.
    pub(crate) fn run(&self) -> Option<Arc<Run>> {
        self.0.borrow().run.clone()
    }

    pub(crate) fn possible(&self) -> Vec<(Fault, Point)> {
        self.0.borrow().possible.clone()
    }

    /// Whether the run has reached the commit of a fenced transaction.
    pub(crate) fn commits(&self) -> bool {
        self.count_commits() > 0
    }

    pub(crate) fn count_commits(&self) -> usize {
        let State { possible, guarded_commits, .. } = &*self.0.borrow();
        let own = possible.iter().filter(|(fault, _)| *fault == Fault::LostCommit);
        own.count() + guarded_commits.len()
    }

    pub(crate) fn count_possible(&self) -> usize {
        self.0.borrow().possible.len()
    }

    /// Whether a takeover would wait for one of the run's transactions.
    pub(crate) fn holds_lock(&self) -> bool {
        self.0.borrow().locks > 0
    }

    pub(crate) fn guarded_commits(&self) -> Vec<Point> {
        self.0.borrow().guarded_commits.clone()
    }

    /// Makes this commit of a guard wait on the server for the kit.
    pub(crate) fn hold_commit(&self, commit: Point) {
        self.update(|state| state.held_commit = Some(commit));
    }

    pub(crate) fn keys(&self) -> Vec<String> {
        self.0.borrow().keys.clone()
    }

    #[cfg(feature = "steps")]
    fn fail_effect(&self, name: &Arc<str>) -> Error {
        self.update(|state| state.path.effect_failed(name));
        sqlx::Error::Io(io::Error::other("a provider error, injected by the test kit")).into()
    }

    pub(crate) fn path(&self) -> StepPath {
        self.0.borrow().path.clone()
    }

    pub(crate) fn was_injected(&self) -> bool {
        self.0.borrow().phase == Phase::Injected
    }

    /// Resolves when the job has started.
    pub(crate) async fn started(&self) -> Arc<Run> {
        loop {
            self.until(|state| state.run.is_some()).await;
            if let Some(run) = self.run() {
                return run;
            }
        }
    }

    /// Resolves when the run has paused for its takeover or crash.
    pub(crate) async fn paused(&self) -> Arc<Run> {
        self.until(|state| state.phase == Phase::Paused).await;
        self.started().await
    }

    pub(crate) fn resume(&self) {
        self.update(|state| state.phase = Phase::Injected);
    }

    /// Whether a fenced transaction may commit while the run is paused, apart from a held commit.
    pub(crate) fn is_committing(&self) -> bool {
        let state = self.0.borrow();
        state.committing.iter().any(|commit| Some(*commit) != state.held_commit)
    }

    /// Resumes a paused run, all of whose commits now fail. It pauses again for a takeover, after
    /// the first of them or at its end.
    pub(crate) fn fail_commits(&self) {
        self.update(|state| {
            state.fails_commits = true;
            state.plan = Some((Fault::Takeover, Point::End));
            state.phase = Phase::Planned;
        });
    }

    /// Lets commits that wait in the background roll back.
    pub(crate) fn dropped(&self) {
        self.update(|state| state.phase = Phase::Dropped);
    }

    /// Waits while the run is paused. Returns the fault that was injected here.
    pub(crate) async fn pass(&self, point: Point) -> Option<Fault> {
        let fault = self.reach(point);
        self.until(|state| state.phase != Phase::Paused).await;
        fault
    }

    /// A destructor cannot wait. Without tokio's budget the job yields at its next I/O, also if
    /// that is ready, and the kit stops polling it. An unconstrained task has no budget.
    fn reach_without_waiting(&self, point: Point) {
        if self.reach(point).is_some() {
            let _ = (0..1024).try_for_each(|_| consume_budget().now_or_never());
        }
    }

    fn reach(&self, point: Point) -> Option<Fault> {
        self.update(|state| {
            let mut faults = vec![Fault::Crash];
            faults.extend((state.locks == 0).then_some(Fault::Takeover));
            if let Point::Commit(_) = point {
                faults.extend([Fault::LostCommit, Fault::LostResponse]);
            }
            let possible = faults.iter().map(|fault| (*fault, point));
            match state.part {
                Part::BeforeStop if state.is_stopped => {}
                Part::BeforeStop => state.possible.extend(possible),
                Part::AfterStop => state.possible_after_stop.extend(possible),
            }
            // `explore` tries this fault apart from the scenarios that it reports.
            if let Point::BeforeEffect(_) | Point::AfterEffect(_) = point {
                faults.push(Fault::FailedEffect);
            }

            let (fault, planned) = state.plan?;
            let is_in_part = state.part == state.planned_part || state.has_reached_plan;
            if state.phase == Phase::Planned && point == planned && is_in_part {
                state.phase = Phase::Due;
                state.has_reached_plan = true;
            }
            if state.phase != Phase::Due || !faults.contains(&fault) {
                return None;
            }
            state.phase = match fault {
                Fault::Takeover | Fault::Crash | Fault::Cut => Phase::Paused,
                Fault::LostCommit | Fault::LostResponse | Fault::FailedEffect => Phase::Injected,
            };
            Some(fault)
        })
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) {
        // The sender lives in `self`, so the channel cannot be closed.
        let _ = unconstrained(self.0.subscribe().wait_for(holds)).await;
    }

    fn update<T: Default>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = T::default();
        self.0.send_modify(|state| result = change(state));
        result
    }
}

/// The hooks of one transaction or read. Empty if its run is not under test.
#[derive(Default)]
pub(crate) struct Hooks(Option<Open>);

struct Open {
    injector: Arc<Injector>,
    inside: Point,
    after: Point,
    locks: usize,
}

impl Hooks {
    pub(crate) async fn inside(&self) -> Option<Fault> {
        let Open { injector, inside, .. } = self.0.as_ref()?;
        let fault = injector.pass(*inside).await;
        if injector.0.borrow().phase == Phase::Dropped { Some(Fault::Crash) } else { fault }
    }

    /// After a fault, the caller closes the connection as it does after a real one.
    pub(crate) async fn commit(&self, commit: impl Future<Output = End>) -> End {
        let fault = self.inside().await;
        if matches!(fault, None | Some(Fault::LostResponse)) && self.allow_commit() {
            let end = commit.await;
            if fault.is_none() {
                return end;
            }
        }
        let reset = io::Error::new(io::ErrorKind::ConnectionReset, "injected by the test kit");
        End::lost_response("the connection failed during COMMIT", sqlx::Error::Io(reset))
    }

    /// Call it at the last moment at which the commit can be made to fail. False: it must fail.
    fn allow_commit(&self) -> bool {
        let Some(open) = &self.0 else { return true };
        open.injector.update(|state| {
            if !state.fails_commits {
                state.committing.push(open.inside);
            } else if state.phase == Phase::Planned {
                state.phase = Phase::Due;
            }
            !state.fails_commits
        })
    }

    /// The SQL to append to a guard, so that its commit fails or waits. Call it once.
    #[cfg(feature = "postgres")]
    pub(crate) fn guard_suffix(&self) -> &'static str {
        let Some(open) = &self.0 else { return "" };
        if !self.allow_commit() {
            return FAIL_COMMIT;
        }
        let is_held = open.injector.0.borrow().held_commit == Some(open.inside);
        if is_held { WAIT_AT_COMMIT } else { "" }
    }

    #[cfg(feature = "postgres")]
    pub(crate) fn note_guarded_commit(&self) {
        if let Some(open) = &self.0 {
            open.injector.update(|state| {
                state.guarded_commits.extend((!state.is_stopped).then_some(open.inside));
            });
        }
    }

    pub(crate) async fn after(mut self) {
        if let Some(Open { injector, after, .. }) = self.close() {
            injector.pass(after).await;
        }
    }

    fn close(&mut self) -> Option<Open> {
        let open = self.0.take()?;
        open.injector.update(|state| {
            state.locks -= open.locks;
            state.committing.retain(|point| *point != open.inside);
        });
        Some(open)
    }
}

impl Drop for Hooks {
    fn drop(&mut self) {
        if let Some(open) = self.close() {
            open.injector.reach_without_waiting(open.after);
        }
    }
}
