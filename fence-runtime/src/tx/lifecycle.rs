//! Begins, commits and rolls back a fenced transaction.

use std::{sync::Arc, time::Duration};

use sqlx::{AssertSqlSafe, Executor};
use tokio::{runtime::Handle, time::Instant};

#[cfg(feature = "testing")]
use crate::state::injector::{Hooks, Kind};
use crate::{
    backend::{
        Backend, Driver, End, LeaseAfter, NO_TRANSACTION, Opening, Outcome, Transactions, new_mark,
    },
    connection::{
        budget::Access,
        pool::Connection,
        timeout::{ToTheEnd, answered, is_disconnect},
    },
    error::Error,
    keeper::held_lease::{Ended, Term, TrackedTx},
    state::shared::Shared,
    tx::{
        admission::{self, NotBegun, refused},
        follow_up, outcome, receipts,
        screen::Screen,
        silence::{SILENT, Watch},
        transaction::Transaction,
    },
};

/// A fenced transaction without its borrow of the context, so that it can end in the background.
pub(crate) struct FencedTransaction<DB: Backend> {
    tx: Transaction<DB>,
    pub(crate) shared: Arc<Shared<DB>>,
    /// How many savepoints are open, one inside the other.
    pub(crate) savepoints: u32,
    /// Why the transaction can only be rolled back.
    pub(crate) poison: Option<&'static str>,
    pub(super) opening: Opening,
    /// When the job last had the connection.
    used: Instant,
    #[cfg(feature = "testing")]
    hooks: Hooks,
}

impl<DB: Backend> FencedTransaction<DB> {
    pub(crate) async fn begin(
        shared: &Arc<Shared<DB>>,
        term: &Arc<Term>,
        opening: Opening,
    ) -> Result<Self, Error> {
        #[cfg(feature = "testing")]
        let hooks = shared.injectors.before(term, Kind::Fenced).await;
        admission::check(term, &opening).await?;
        let mut tries = 0;
        loop {
            tries += 1;
            let begun = shared.connections.begin(term.id.owner, Access::Transaction, |conn| {
                begin_on(conn, shared.clone(), TrackedTx::beginning(term.clone()), opening)
            });
            let failure = match begun.await {
                Ok(Some(mut transaction)) => {
                    if let Some(loss) = shared.seen.earlier_loss(term) {
                        let error = refused(term, loss);
                        ToTheEnd::new(transaction.runtime(), transaction.roll_back()).await;
                        return Err(error);
                    }
                    transaction.tx.hand_over();
                    #[cfg(feature = "testing")]
                    let transaction = Self { hooks, ..transaction };
                    return Ok(transaction);
                }
                Ok(None) => NotBegun::Rejected,
                Err(error) => NotBegun::Failed(error),
            };
            admission::allow_retry(shared, term, failure, tries).await?;
        }
    }

    pub(crate) fn term(&self) -> &Arc<Term> {
        self.tx.term()
    }

    pub(crate) fn runtime(&mut self) -> Handle {
        self.used = self.tx.last_lent().unwrap_or(self.used);
        self.tx.runtime()
    }

    /// The transaction for the job's SQL. From now on, dropping it counts as a lost write.
    pub(crate) fn used(&mut self) -> &mut Transaction<DB> {
        let why = "it was dropped without a commit or a rollback";
        self.tx.tracked().if_dropped(Ended::abandoned(why));
        self.used = Instant::now();
        &mut self.tx
    }

    /// The idle timeout, if the transaction has been idle for so long that the server may have
    /// ended it.
    pub(crate) fn idle_for_too_long(&self) -> Option<Duration> {
        let used = self.tx.last_lent().unwrap_or(self.used);
        let is_too_long = !DB::Protocol::ONE_WRITER && used.elapsed() >= self.opening.idle_limit;
        is_too_long.then_some(self.opening.idle_limit)
    }

    /// Runs a statement of fence's own.
    pub(crate) async fn execute(&mut self, sql: String) -> Result<(), Error> {
        self.used = Instant::now();
        let done = self.tx.executor().execute(AssertSqlSafe(sql.clone())).await;
        done.map(drop).map_err(|error| {
            self.term().id.named_in(Error::database(format!("`{sql}` failed"), error))
        })
    }

    /// Must not be dropped half-way.
    pub(crate) async fn commit(mut self, mut lease: LeaseAfter) -> Result<(), Error> {
        let silent = self.tx.watch.is_silent().then_some(SILENT);
        let poison = self.poison.or(self.tx.reclaim()).or(self.tx.screen.poison());
        let obstacle = outcome::obstacle(self.term(), &self.opening, &lease);
        if let Some(why) = poison.or(silent).or(obstacle) {
            return Err(self.refuse_commit(why).await);
        }
        let (term, idle) = (self.term().clone(), self.idle_for_too_long());
        let updates = follow_up::take::<DB>(&mut lease, &term.id, &self.opening);
        outcome::before_commit(self.tx.tracked(), &lease);

        let (sent, limit) = (Instant::now(), self.tx.response_timeout());
        let (mut link, mark) = self.tx.parts();
        let commit = DB::Protocol::commit(&mut link, &term.id, &mark, &lease);
        #[cfg(feature = "testing")]
        let commit = self.hooks.commit(commit);
        let mut end = answered(limit, commit).await.unwrap_or_else(|error| {
            End::lost_answer("the database did not respond to COMMIT", error)
        });
        let watch = self.tx.watch.clone();
        let mut tracked = self.tx.give_back(end.reusable);
        if end.is_unanswered {
            self.shared.connections.discard_idle();
        }
        if end.is_unanswered && (self.shared.receipts || lease.record().is_some()) {
            let step = lease.record().filter(|_| !self.shared.receipts);
            let step = step.map(|record| (record.step.clone(), watch.session.clone()));
            let found = receipts::look_up(&self.shared, &term.id, &mark, step).await;
            end = outcome::after_lookup(end, found);
        }

        let hint = idle_hint::<DB>(idle, end.error.as_ref());
        if let Some(remaining) = end.renewed.filter(|_| end.outcome == Outcome::Committed) {
            term.renewed(sent, remaining);
        }
        let result = outcome::of_commit(&mut tracked, end, &lease, &hint);
        if let Some(updates) = updates.filter(|_| result.is_ok()) {
            follow_up::write(&self.shared, &term.id, updates).await;
        }
        drop(tracked);
        if result.is_ok() && self.shared.receipts {
            receipts::spend(&self.shared, &term.id, &mark).await;
        }
        #[cfg(feature = "testing")]
        self.hooks.after().await;
        result
    }

    /// Rolls back in place of a commit.
    async fn refuse_commit(mut self, why: &'static str) -> Error {
        outcome::before_rollback(self.tx.tracked(), Some(why));
        let (end, mut tracked) = roll_back(self.tx, &self.shared).await;
        outcome::of_refusal(&mut tracked, &end, why)
    }

    /// Rolls back at the job's request. Must not be dropped half-way.
    pub(crate) async fn roll_back(mut self) {
        outcome::before_rollback(self.tx.tracked(), self.poison);
        let (end, mut tracked) = roll_back(self.tx, &self.shared).await;
        // If MySQL shows no sign of an early COMMIT, a deadlock has most likely ended the
        // transaction, and that commits nothing.
        if DB::Protocol::TELLS_EARLY_COMMITS || end.is_early || end.why == NO_TRANSACTION {
            outcome::of_rollback(&mut tracked, &end);
        }
        #[cfg(feature = "testing")]
        self.hooks.after().await;
    }
}

/// If the transaction had already ended, its receipt shows whether the job has committed it.
async fn roll_back<DB: Backend>(tx: Transaction<DB>, shared: &Shared<DB>) -> (End, TrackedTx) {
    let mark = tx.mark.clone();
    let (mut end, tracked) = tx.roll_back().await;
    if !DB::Protocol::TELLS_EARLY_COMMITS && shared.receipts && end.outcome == Outcome::Unknown {
        let found = receipts::look_up(shared, &tracked.term().id, &mark, None).await;
        if found.outcome != Outcome::Unknown {
            end.is_early = found.outcome == Outcome::Committed;
        }
    }
    (end, tracked)
}

/// A hint for a disconnect, because not every server reports that it has ended an idle transaction.
/// `limit` is the idle timeout, if it was exceeded.
pub(crate) fn idle_hint<DB: Backend>(
    limit: Option<Duration>,
    error: Option<&sqlx::Error>,
) -> String {
    match limit {
        Some(limit) if error.is_some_and(is_disconnect::<DB>) => format!(
            " (the transaction was idle for longer than its `idle_limit`, {limit:?} here: move \
             slow work out of it)"
        ),
        _ => String::new(),
    }
}

/// Returns `None` if the fencing check has failed. Must not be dropped half-way.
async fn begin_on<DB: Backend>(
    mut conn: Connection<DB>,
    shared: Arc<Shared<DB>>,
    mut tracked: TrackedTx,
    opening: Opening,
) -> Result<Option<FencedTransaction<DB>>, sqlx::Error> {
    let (mark, term) = (new_mark(), tracked.term().clone());
    let link = &mut conn.link(&shared.tables);
    let Some(session) = DB::Protocol::begin(link, &term.id, &mark, &opening).await? else {
        return Ok(None);
    };
    if DB::Protocol::ONE_WRITER {
        tracked.suspend_deadline();
    }
    let mut tx = Transaction::new(conn, tracked, mark, Watch::new(&shared, session, opening.ttl));
    tx.screen = Screen::for_writes(DB::Protocol::DIALECT);
    Ok(Some(FencedTransaction {
        tx,
        shared,
        savepoints: 0,
        poison: None,
        opening,
        used: Instant::now(),
        #[cfg(feature = "testing")]
        hooks: Hooks::default(),
    }))
}
