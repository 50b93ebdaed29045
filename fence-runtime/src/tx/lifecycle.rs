//! Begins, commits and rolls back a fenced transaction.

use std::{sync::Arc, time::Duration};

use sqlx::{AssertSqlSafe, Executor};
use tokio::{runtime::Handle, time::Instant};

#[cfg(feature = "testing")]
use crate::state::injector::{Hooks, Kind};
use crate::{
    backend::{
        Backend, Driver, End, Errors, Identity, Isolation, LeaseAfter, NO_TRANSACTION, Opening,
        Outcome, Transactions, leases, new_mark,
    },
    connection::{
        pool::Connection,
        timeout::{ToTheEnd, answered, is_disconnect},
    },
    error::{Error, ErrorKind},
    keeper::{
        held_lease::{CUT_SHORT, Ended, Term, TrackedTx},
        loss::Loss,
    },
    state::shared::{Shared, database_error},
    tx::{
        receipts,
        silence::{SILENT, Watch},
        transaction::Transaction,
    },
};

const IN_PART: &str = "whether part of the transaction was committed is unknown";

/// A fenced transaction without its borrow of the context, so that it can end in the background.
pub(crate) struct FencedTransaction<DB: Backend> {
    tx: Transaction<DB>,
    pub(crate) shared: Arc<Shared<DB>>,
    /// How many savepoints are open, one inside the other.
    pub(crate) savepoints: u32,
    /// Why the transaction can only be rolled back.
    pub(crate) poison: Option<&'static str>,
    #[cfg_attr(not(feature = "sea-orm"), allow(dead_code))]
    pub(super) isolation: Isolation,
    idle_limit: Duration,
    /// When the job last had the connection.
    used: Instant,
    #[cfg(feature = "testing")]
    hooks: Hooks,
}

/// At a strict isolation level, a renewal between the snapshot and the lock makes the fencing check
/// fail. The lease is not lost then, so the transaction begins again.
const BEGIN_TRIES: usize = 10;

impl<DB: Backend> FencedTransaction<DB> {
    pub(crate) async fn begin(
        shared: &Arc<Shared<DB>>,
        term: &Arc<Term>,
        opening: Opening,
    ) -> Result<Self, Error> {
        #[cfg(feature = "testing")]
        let hooks = shared.injectors.before(term, Kind::Fenced).await;
        if term.is_completed() {
            return Err(after_completion(term));
        }
        // The database does not enforce `max_runtime`.
        if let Some(overrun) = term.overrun() {
            return Err(refused(term, overrun));
        }
        let mut tries = 0;
        loop {
            tries += 1;
            let begun = shared.connections.begin(term.id.owner, |conn| {
                begin_on(conn, shared.clone(), TrackedTx::beginning(term.clone()), opening)
            });
            let error = match begun.await {
                Ok(Some(mut transaction)) => {
                    if let Some(loss) = shared.seen.earlier_loss(term) {
                        let error = refused(term, loss);
                        ToTheEnd::new(transaction.runtime(), transaction.roll_back()).await;
                        return Err(error);
                    }
                    transaction.tx.tracked().handed_over();
                    #[cfg(feature = "testing")]
                    let transaction = Self { hooks, ..transaction };
                    return Ok(transaction);
                }
                Ok(None) if term.is_completing() => return Err(after_completion(term)),
                Ok(None) => match why_refused(shared, &term.id).await {
                    Some(loss) => return Err(refused(term, loss)),
                    // This run still holds the lease. The check has met a renewal, or has run on a
                    // former primary.
                    None => {
                        shared.connections.discard_idle();
                        sqlx::Error::BeginFailed
                    }
                },
                Err(error) if !DB::Protocol::ONE_WRITER && DB::Protocol::is_contention(&error) => {
                    error
                }
                Err(error) => return Err(not_opened::<DB>(&term.id, error)),
            };
            if tries == BEGIN_TRIES {
                return Err(not_opened::<DB>(&term.id, error));
            }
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
        let is_too_long = !DB::Protocol::ONE_WRITER && used.elapsed() >= self.idle_limit;
        is_too_long.then_some(self.idle_limit)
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
    pub(crate) async fn commit(mut self, lease: LeaseAfter) -> Result<(), Error> {
        let is_partial = matches!(lease, LeaseAfter::Released) && self.term().is_cut_short();
        let silent = self.tx.watch.is_silent().then_some(SILENT);
        let poison = self.poison.or(self.tx.reclaim());
        if let Some(why) = poison.or(silent).or(is_partial.then_some(CUT_SHORT)) {
            return Err(self.refuse_commit(why).await);
        }
        let (term, idle) = (self.term().clone(), self.idle_for_too_long());
        let tracked = self.tx.tracked();
        tracked.ending();
        tracked.if_dropped(Ended::unknown(
            "whether the last transaction was committed is unknown: the runtime shut down during \
             COMMIT",
        ));
        if let LeaseAfter::Released = lease {
            tracked.completing();
        }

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
            // A receipt shows that the transaction was rolled back, but not why.
            let why = if found.outcome == Outcome::RolledBack { end.why } else { found.why };
            end = End { why, error: end.error, ..found };
        }

        let hint = idle_hint::<DB>(idle, end.error.as_ref());
        let result = match end.outcome {
            Outcome::Committed => {
                if let Some(remaining) = end.renewed {
                    term.renewed(sent, remaining);
                }
                tracked.ended(Ended::committed());
                Ok(())
            }
            Outcome::RolledBack => {
                tracked.ended(Ended::abandoned(end.why));
                let message =
                    format!("not committed, because {}{hint}; nothing was written", end.why);
                Err(term.id.error(ErrorKind::RolledBack, message).because(end.error))
            }
            Outcome::Unknown => {
                let advice = match lease.record() {
                    Some(_) => "a retry of its step commits only if it was not",
                    None => "read its rows before you retry",
                };
                let message = format!(
                    "whether the transaction was committed is unknown: {}{hint}; {advice}",
                    end.why
                );
                let error = Error::new(ErrorKind::Unknown, message).because(end.error);
                tracked.ended(Ended::unknown(error.to_string()));
                Err(term.id.named_in(error))
            }
        };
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
        let id = self.term().id.clone();
        self.tx.tracked().ended(Ended::abandoned(why));
        let (end, mut tracked) = self.tx.roll_back().await;
        if end.outcome != Outcome::Unknown {
            let message = format!("not committed, because {why}: it was rolled back");
            return id.error(ErrorKind::RolledBack, message);
        }
        let message = format!("{why}; and {IN_PART}: {}", end.why);
        tracked.ended(Ended::unknown(message.clone()));
        id.error(ErrorKind::Unknown, message)
    }

    /// Rolls back at the job's request. Must not be dropped half-way.
    pub(crate) async fn roll_back(mut self) {
        match self.poison {
            // A terminal write that has failed is no success, whatever the job makes of its error.
            Some(why) => self.tx.tracked().ended(Ended::abandoned(why)),
            None => self.tx.tracked().rolled_back(),
        }
        let (end, mut tracked) = self.tx.roll_back().await;
        // MySQL cannot distinguish an early COMMIT from a deadlock. The deadlock is more likely,
        // and commits nothing.
        let can_tell = DB::Protocol::TELLS_EARLY_COMMITS || end.why == NO_TRANSACTION;
        if end.outcome == Outcome::Unknown && can_tell {
            tracked.ended(Ended::unknown(format!("{IN_PART}: {}", end.why)));
        }
        #[cfg(feature = "testing")]
        self.hooks.after().await;
    }
}

/// Notes that a transaction was rejected because the lease is lost, and returns its error.
pub(super) fn refused(term: &Term, loss: Loss) -> Error {
    let error = loss.error(&term.id, "; this transaction wrote nothing");
    term.refuse(loss);
    error
}

/// The same for a transaction that follows `ctx.complete`.
pub(super) fn after_completion(term: &Term) -> Error {
    term.set_last(Ended::abandoned("it was rejected, because `ctx.complete` releases the lease"));
    term.completed(ErrorKind::RolledBack)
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
    let tx = Transaction::new(conn, tracked, mark, Watch::new(&shared, session, opening.ttl));
    let (idle_limit, used) = (opening.idle_limit, Instant::now());
    Ok(Some(FencedTransaction {
        tx,
        shared,
        savepoints: 0,
        poison: None,
        isolation: opening.isolation,
        idle_limit,
        used,
        #[cfg(feature = "testing")]
        hooks: Hooks::default(),
    }))
}

/// Reads why the fencing check has failed. `None`: this run still holds the lease.
pub(crate) async fn why_refused<DB: Backend>(shared: &Shared<DB>, id: &Identity) -> Option<Loss> {
    let row =
        shared.ask("", id.name.clone(), |link, name| Box::pin(leases::select(link, Some(name))));
    match row.await {
        Ok(rows) => shared.seen.read_loss(id, rows.first()),
        // The lease may still be there to be released.
        Err(_) => {
            let why = "a fenced transaction was rejected, and the lease row could not be read";
            Some(Loss::Unconfirmed(Some(why.into())))
        }
    }
}

fn not_opened<DB: Backend>(id: &Identity, error: sqlx::Error) -> Error {
    id.named_in(database_error::<DB>("a fenced transaction could not be opened", error))
}
