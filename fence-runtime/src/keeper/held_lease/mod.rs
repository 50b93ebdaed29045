//! One term of a lease in this process: until when the lease may be relied on, whether it is lost,
//! and how the transactions of its job ended.

mod halt;
mod stopping;
mod tracked_tx;

use std::{
    borrow::Cow,
    collections::HashSet,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use tokio::{sync::watch, task::unconstrained, time::Instant};
use tracing::warn;

pub(crate) use self::{halt::Halt, tracked_tx::TrackedTx};
use crate::{
    backend::{Identity, Outcome},
    error::{Error, ErrorKind},
    keeper::loss::Loss,
    limits::safety_margin,
    model::lease::Settings,
    model::run_end::{Decision, RunEnd},
    plan::{
        attempt::{Attempt, Basis, RunInfo},
        rows::{WorkKind, WorkRow},
        rules::micros,
    },
    telemetry::{self, given_up::Expected, reporting::Reporting},
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::term";

/// See [`Term::cut_short`].
pub(crate) const CUT_SHORT: &str = "a shutdown or a pause has stopped one of the job's steps";

/// How a transaction with something to commit ended, as its run is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) outcome: Outcome,
    /// Why the transaction was not committed; empty where the job had asked for its rollback.
    pub(crate) why: Cow<'static, str>,
}

impl Ended {
    pub(crate) fn committed() -> Self {
        Self { outcome: Outcome::Committed, why: "".into() }
    }

    /// As the job asked, or after an error that the job has seen.
    pub(crate) fn rolled_back() -> Self {
        Self { outcome: Outcome::RolledBack, why: "".into() }
    }

    /// Although the job did not ask for it: if the job returns `Ok`, the run is `Uncommitted`.
    pub(crate) fn abandoned(why: &'static str) -> Self {
        Self { outcome: Outcome::RolledBack, why: why.into() }
    }

    pub(crate) fn unknown(why: impl Into<Cow<'static, str>>) -> Self {
        Self { outcome: Outcome::Unknown, why: why.into() }
    }
}

/// What the job, its transactions and the keeper share.
pub(crate) struct Term {
    pub(crate) id: Identity,
    pub(crate) settings: Settings,
    pub(crate) job: &'static str,
    pub(crate) info: RunInfo,
    pub(crate) reporting: Reporting,
    /// Set before a release that is expected to give the work up. The keeper reports it if it does.
    given_up: Mutex<Option<Expected>>,
    /// An earlier acquire was not answered, and may still arrive at the database.
    pub(crate) has_lost_acquire: bool,
    /// An earlier attempt at its work has used steps.
    pub(crate) has_earlier_steps: bool,
    /// Set by the first loss: whether a newer generation caused it.
    pub(crate) is_outdated: OnceLock<bool>,
    is_cut_short: AtomicBool,
    /// A step or batch of this run has committed.
    pub(crate) has_progressed: AtomicBool,
    halts: Mutex<Vec<Halt>>,
    unstorable_steps: Mutex<HashSet<Arc<str>>>,
    decision: Mutex<Option<Decision>>,
    /// Why an operator has paused the job. A resume does not undo it for this run.
    pause: watch::Sender<Option<String>>,
    pub(super) started: Instant,
    clock: Mutex<Clock>,
    last_poll: Mutex<Instant>,
    loss: watch::Sender<Option<Loss>>,
    last: Mutex<Last>,
    /// Why the first commit with an unknown outcome is unknown. Whatever follows replaces `last`,
    /// but not this.
    unknown: Mutex<Option<Cow<'static, str>>>,
    transactions: watch::Sender<Transactions>,
    /// How the run ended, for the lease's row. `None`: its job was never started.
    outcome: Mutex<Option<RunEnd>>,
}

/// The transaction that the job has left last. A commit whose future was dropped may end long after
/// that of a later transaction.
#[derive(Default)]
struct Last {
    /// How many transactions the job has left, or was refused.
    turns: u64,
    turn: Turn,
    ended: Option<Ended>,
    /// When a transaction was refused because the lease is lost.
    refused: Turn,
}

/// The place of a transaction in the order in which the job has left its transactions: by a commit,
/// a rollback or a drop.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Turn(u64);

impl Last {
    fn next_turn(&mut self) -> Turn {
        self.turns += 1;
        Turn(self.turns)
    }
}

#[derive(Clone, Copy, Default)]
struct Transactions {
    /// In the job's hands.
    open: usize,
    /// By the job or in the background.
    beginning_or_ending: usize,
    /// Dropped, and being looked up because the job may have committed them itself.
    in_doubt: usize,
    /// Being committed, and their commit releases the lease.
    completing: usize,
    /// One of these was committed.
    is_completed: bool,
}

struct Clock {
    deadline: Instant,
    /// How many transactions are open that keep others from taking over, and the keeper from
    /// renewing.
    suspended_by: usize,
}

impl Term {
    /// `remaining`: by the database's clock, in the answer to an acquire that was sent at `sent`.
    pub(crate) fn new(
        id: Identity,
        settings: Settings,
        job: &'static str,
        sent: Instant,
        remaining: Duration,
    ) -> Self {
        let clock = Clock { deadline: deadline(sent, remaining, &settings), suspended_by: 0 };
        Self {
            has_earlier_steps: id.has_steps(),
            id,
            settings,
            job,
            info: RunInfo::default(),
            reporting: Reporting::default(),
            given_up: Mutex::default(),
            has_lost_acquire: false,
            is_outdated: OnceLock::new(),
            is_cut_short: false.into(),
            has_progressed: false.into(),
            halts: Mutex::default(),
            unstorable_steps: Mutex::default(),
            decision: Mutex::default(),
            pause: watch::Sender::new(None),
            started: sent,
            clock: Mutex::new(clock),
            last_poll: Mutex::new(Instant::now()),
            loss: watch::Sender::new(None),
            last: Mutex::default(),
            unknown: Mutex::default(),
            transactions: watch::Sender::default(),
            outcome: Mutex::default(),
        }
    }

    /// The attempt to store for work that has a key but no row yet.
    pub(crate) fn late_attempt(&self) -> Option<Arc<Attempt>> {
        let (id, key) = (&self.id, self.info.work_key.as_ref()?);
        let has_row = id.attempt.as_ref().is_some_and(|it| it.row().public_key().is_some());
        (!has_row).then(|| {
            let row = WorkRow {
                retention: id.work.as_ref().and_then(|work| work.kept).map(micros),
                attempts: 1,
                ..WorkRow::new(id.name.as_str(), &self.info.job, WorkKind::Once, key, 0)
            };
            Attempt::unplanned(Basis::Late, row, None).into()
        })
    }

    /// Notes how the run ended, or would if it ended now.
    pub(crate) fn set_outcome(&self, outcome: RunEnd) {
        *lock(&self.outcome) = Some(outcome);
    }

    /// How the run ended, if its job was started.
    pub(crate) fn outcome(&self) -> Option<RunEnd> {
        lock(&self.outcome).clone()
    }

    /// A renewal that was sent at `sent` was confirmed; `remaining` by the database's clock.
    pub(crate) fn renewed(&self, sent: Instant, remaining: Duration) {
        let mut clock = lock(&self.clock);
        clock.deadline = clock.deadline.max(deadline(sent, remaining, &self.settings));
    }

    /// Until when the lease may be relied on. `None`: nobody can take over at present, or the job
    /// has no more use for the lease.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let clock = lock(&self.clock);
        (clock.suspended_by == 0 && !self.is_completing()).then_some(clock.deadline)
    }

    /// When the job will have taken as long as it may, and how long that is. `None`: there is no
    /// limit, or the job has no more use for the lease.
    pub(crate) fn end_of_runtime(&self) -> Option<(Instant, Duration)> {
        if self.is_completing() {
            return None;
        }
        let limit = self.settings.max_runtime?;
        Some((self.started.checked_add(limit)?, limit))
    }

    /// Has the job taken longer than it may, whether or not the keeper has noticed yet?
    pub(crate) fn overrun(&self) -> Option<Loss> {
        let (end, limit) = self.end_of_runtime()?;
        (end <= Instant::now()).then_some(Loss::Overrun(limit))
    }

    pub(crate) fn polled(&self) {
        *lock(&self.last_poll) = Instant::now();
    }

    pub(crate) fn last_poll(&self) -> Instant {
        *lock(&self.last_poll)
    }

    pub(crate) fn remaining(&self) -> Duration {
        if self.loss().is_some() || self.is_completed() {
            return Duration::ZERO;
        }
        lock(&self.clock).deadline.saturating_duration_since(Instant::now())
    }

    /// Notes a loss. The first one counts, unless it was only a missing confirmation and this one
    /// is what the database says.
    pub(crate) fn lose(&self, loss: Loss) {
        self.count_loss(&loss);
        let message = loss.to_string();
        let is_first = self.loss.send_if_modified(|known| {
            let is_first = known.is_none();
            if is_first || matches!(known, Some(Loss::Unconfirmed(_))) {
                *known = Some(loss);
            }
            is_first
        });
        if is_first {
            let (lease, token) = (&self.id.name, &self.id.token);
            let job = &*self.info.job;
            warn!(target: TARGET, %lease, %token, job, loss = message, "lease lost");
        }
    }

    /// Counts the first loss. Giving way to a newer generation is normal, and is not counted.
    pub(crate) fn count_loss(&self, loss: &Loss) {
        let is_outdated = *loss == Loss::Outdated;
        if self.is_outdated.set(is_outdated).is_ok() && !is_outdated {
            telemetry::lease_lost(&self.info.job);
        }
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        self.loss.borrow().clone()
    }

    /// Resolves when the lease is lost.
    pub(crate) async fn lost(&self) {
        // The sender lives in `self`, so the channel cannot be closed.
        let _ = self.loss.subscribe().wait_for(Option::is_some).await;
    }

    /// A fenced transaction was not opened, because the lease is lost.
    pub(crate) fn refuse(&self, loss: Loss) {
        let mut last = lock(&self.last);
        last.refused = last.next_turn();
        drop(last);
        telemetry::stale_write(&self.info.job);
        self.lose(loss);
    }

    /// A fenced transaction was refused, and the job has left none since.
    pub(crate) fn was_refused(&self) -> bool {
        let last = lock(&self.last);
        last.refused > last.turn
    }

    /// Notes how the transaction ended that the job leaves now.
    pub(crate) fn set_last(&self, ended: Ended) {
        let now = lock(&self.last).next_turn();
        self.set_ended(now, ended);
    }

    /// Notes how the transaction ended that the job left at this turn.
    fn set_ended(&self, turn: Turn, ended: Ended) {
        if ended.outcome == Outcome::Unknown {
            telemetry::unknown_commit(&self.info.job);
            lock(&self.unknown).get_or_insert_with(|| ended.why.clone());
        }
        let mut last = lock(&self.last);
        if turn >= last.turn {
            (last.turn, last.ended) = (turn, Some(ended));
        }
    }

    /// How the last transaction ended that had something to commit.
    pub(crate) fn last(&self) -> Option<Ended> {
        lock(&self.last).ended.clone()
    }

    /// Why the first commit with an unknown outcome is unknown.
    pub(crate) fn unknown(&self) -> Option<Cow<'static, str>> {
        lock(&self.unknown).clone()
    }

    /// Has the job made its last transaction, whose commit has released the lease?
    pub(crate) fn is_completed(&self) -> bool {
        self.transactions.borrow().is_completed
    }

    /// As [`is_completed`](Self::is_completed), or such a commit is on its way. In both cases the
    /// lease's row says nothing about a loss: it may be released already, or taken over after that.
    pub(crate) fn is_completing(&self) -> bool {
        let transactions = self.transactions.borrow();
        transactions.is_completed || transactions.completing > 0
    }

    /// The error for all that a job wants of its lease then. `unanswered`: its kind as long as the
    /// commit has no answer.
    pub(crate) fn completed(&self, unanswered: ErrorKind) -> Error {
        let (kind, message) = match self.is_completed() {
            true => (
                ErrorKind::Completed,
                "`ctx.complete` has released the lease, so this call wrote nothing. Move it before \
                 `ctx.complete`",
            ),
            false => (
                unanswered,
                "the commit of `ctx.complete` is pending, so the state of the lease is unknown and \
                 this call wrote nothing. Await `ctx.complete` first",
            ),
        };
        self.id.error(kind, message)
    }

    /// Waits until no transaction of this term is beginning or ending.
    pub(crate) async fn settled(&self) {
        let mut transactions = self.transactions.subscribe();
        let _ = transactions.wait_for(|transactions| transactions.beginning_or_ending == 0).await;
    }

    /// Waits until it is known whether a dropped transaction halts the run.
    pub(crate) async fn doubts_cleared(&self) {
        let mut transactions = self.transactions.subscribe();
        let _ = unconstrained(transactions.wait_for(|it| it.in_doubt == 0)).await;
    }

    /// After the job's future has gone, an open transaction can only have been leaked.
    pub(crate) fn has_open_transaction(&self) -> bool {
        self.transactions.borrow().open > 0
    }
}

/// Never later than the time to live: where the database's clock was set back, the lease lives
/// longer there, but only until the clock is corrected.
fn deadline(sent: Instant, remaining: Duration, settings: &Settings) -> Instant {
    let remaining = remaining.min(settings.ttl);
    sent + remaining.saturating_sub(safety_margin(remaining))
}

/// A panic elsewhere leaves these plain values usable.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
impl Term {
    pub(crate) fn of_a_test() -> Self {
        Self::of_a_test_with(crate::model::lease::LeaseOptions::new())
    }

    fn of_a_test_with(options: crate::model::lease::LeaseOptions) -> Self {
        use crate::model::lease::{FenceToken, LeaseName, OwnerToken, Untyped};
        let id = Identity {
            name: LeaseName::new("group:job").expect("a name"),
            owner: OwnerToken::fresh(),
            token: FenceToken::from_database(7).expect("a token"),
            work: None,
            attempt: None,
            late: Default::default(),
        };
        let ttl = Duration::from_secs(30);
        let settings = Settings::new(options, &Untyped::new("a"), ttl).expect("settings");
        Self::new(id, settings, "job", Instant::now(), ttl)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::lease::LeaseOptions;

    #[tokio::test]
    async fn a_job_that_took_too_long_is_known_before_the_keeper_says_so() {
        assert_eq!(Term::of_a_test().overrun(), None);
        let limit = Duration::from_nanos(1);
        let term = Term::of_a_test_with(LeaseOptions::new().max_runtime(limit));
        assert_eq!((term.loss(), term.overrun()), (None, Some(Loss::Overrun(limit))));
    }
}
