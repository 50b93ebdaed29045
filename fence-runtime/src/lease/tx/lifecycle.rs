//! Begins, commits and rolls back a fenced transaction.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tokio::{runtime::Handle, time::Instant};

use crate::{
    base::error::Error,
    db::{
        Dialect, End, LeaseAfter, MAYBE_DEADLOCK, NO_TRANSACTION, Opening, Outcome,
        connection::{
            budget::{Access, Closure},
            pool::Connection,
            timeout::{ToTheEnd, is_disconnect, with_timeout},
        },
        new_tx_id,
    },
    lease::{
        run_state::{Stage, TxEvent},
        state::{active_run::Run, shared::FenceState, ticket::Ticket, workers::Scope},
        tx::{
            admission::{self, NotBegun},
            follow_up, outcome, receipts,
            screen::Screen,
            silence::{Failure, Watch},
            transaction::{Begun, Transaction},
        },
    },
};

/// A fenced transaction without its borrow of the context, so that it can end in the background.
pub(crate) struct FencedTransaction {
    tx: Transaction,
    ticket: Ticket,
    pub(crate) shared: Arc<FenceState>,
    /// How many savepoints are open, one inside the other.
    pub(crate) savepoints: u32,
    /// Why the transaction can only be rolled back.
    pub(crate) poison: Option<&'static str>,
    pub(super) opening: Opening,
    /// When the job last had the connection.
    used: Instant,
}

impl FencedTransaction {
    pub(crate) fn begin(
        shared: &Arc<FenceState>,
        mut ticket: Ticket,
        opening: Opening,
    ) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            admission::admit(shared, &mut ticket, &opening).await?;
            let mut tries = 0;
            let mut begun = loop {
                tries += 1;
                let run = ticket.run();
                let begun = shared.connections.begin(run.id.owner, Access::Transaction, |conn| {
                    begin_on(conn, shared.clone(), Ticket::new(run, Stage::Settling), opening)
                });
                let failure = match begun.await {
                    Ok(Some(begun)) => break begun,
                    Ok(None) => NotBegun::Rejected,
                    Err(error) => NotBegun::Failed(error),
                };
                admission::allow_retry(shared, &mut ticket, failure, tries).await?;
            };
            if let Err(error) = admission::confirm(shared, &mut ticket) {
                ToTheEnd::new(begun.tx.runtime(), begun.roll_back()).await;
                return Err(error);
            }
            Ok(Self {
                tx: begun.hand_over(Some(opening.idle_limit)),
                ticket,
                shared: shared.clone(),
                savepoints: 0,
                poison: None,
                opening,
                used: Instant::now(),
            })
        })
    }

    pub(crate) fn run(&self) -> &Arc<Run> {
        self.ticket.run()
    }

    fn runtime(&mut self) -> Handle {
        self.used = self.tx.last_lent().unwrap_or(self.used);
        self.tx.runtime()
    }

    pub(crate) fn closure(&mut self) -> Closure {
        self.tx.closure()
    }

    /// The transaction for the job's SQL. From now on, dropping it counts as a lost write.
    pub(crate) fn used(&mut self) -> &mut Transaction {
        self.ticket.advance(TxEvent::Used);
        self.used = Instant::now();
        &mut self.tx
    }

    /// The idle timeout, if the transaction has been idle for so long that the server may have
    /// ended it.
    pub(crate) fn idle_for_too_long(&self) -> Option<Duration> {
        let used = self.tx.last_lent().unwrap_or(self.used);
        let is_too_long =
            !self.shared.dialect().has_one_writer() && used.elapsed() >= self.opening.idle_limit;
        is_too_long.then_some(self.opening.idle_limit)
    }

    /// Runs a statement of fence's own.
    pub(crate) async fn execute(&mut self, sql: String) -> Result<(), Error> {
        self.used = Instant::now();
        let done = self.tx.execute(&sql).await;
        done.map_err(|error| {
            self.run().id.named_in(Error::database(format!("`{sql}` failed"), error))
        })
    }

    /// The commit continues in the background if its future is dropped.
    pub(crate) fn commit(mut self, lease: LeaseAfter) -> ToTheEnd<Result<(), Error>> {
        ToTheEnd::new(self.runtime(), self.send_commit(lease))
    }

    async fn send_commit(mut self, mut lease: LeaseAfter) -> Result<(), Error> {
        let dialect = self.shared.dialect();
        let failure = self.tx.watch.failure().map(Failure::reason);
        let poison = self.poison.or(self.tx.reclaim()).or(self.tx.screen.poison());
        if let Err(why) = outcome::before_commit(&mut self.ticket, &lease, poison.or(failure)) {
            let end = roll_back(self.tx, &self.shared, self.ticket.run()).await;
            return Err(outcome::of_refusal(&mut self.ticket, &end, why));
        }
        let run = self.run().clone();
        let idle = self.idle_for_too_long();
        let updates = follow_up::take(dialect, &mut lease, &run, &self.opening);

        let (sent, timeout) = (Instant::now(), self.tx.response_timeout());
        let (mut link, tx_id) = self.tx.parts();
        let scope = Scope::Commit(link.session.commit_id());
        if !self.opening.is_local {
            self.shared.expect_commit(&run, &scope);
        }
        let commit = dialect.commit(&mut link, &run.id, &tx_id, &lease);
        #[cfg(feature = "testing")]
        let commit = self.ticket.hooks.commit(commit);
        let mut end = with_timeout(timeout, commit).await.unwrap_or_else(|error| {
            End::lost_response("the database did not respond to COMMIT", error)
        });
        let watch = self.tx.watch.clone();
        let suspension = self.tx.suspension.take();
        self.tx.give_back(end.reusable);
        if end.lacks_response {
            self.shared.connections.discard_idle();
        }
        if end.lacks_response && (self.shared.receipts || lease.record().is_some()) {
            let step = lease.record().filter(|_| !self.shared.receipts);
            let step = step.map(|record| (record.find(&run.id), watch.session.clone()));
            let found = receipts::look_up(&self.shared, &run.id, &tx_id, step).await;
            end = outcome::after_lookup(end, found);
        } else if end.why == MAYBE_DEADLOCK {
            end = check_early_end(end, &self.shared, &run, &tx_id).await;
        } else if end.lacks_response
            && let Some(updates) = &updates
        {
            follow_up::write_if_completed(&self.shared, &run, &watch.session, updates).await;
        }

        let hint = disconnect_hint(dialect, idle, end.error.as_ref());
        if let Some(remaining) = end.renewed.filter(|_| end.outcome == Outcome::Committed) {
            run.lease.renewed(sent, remaining);
        }
        drop(suspension);
        let ended_as = end.outcome;
        let result = outcome::of_commit(&mut self.ticket, end, &lease, &hint);
        if let Some(updates) = updates.filter(|_| result.is_ok()) {
            follow_up::write(&self.shared, &run, outcome::progress_of(&lease), updates).await;
        }
        self.ticket.finish().await;
        if result.is_ok() && self.shared.receipts {
            receipts::spend(&self.shared, &run.id, &tx_id).await;
        }
        if !self.opening.is_local {
            self.shared.await_own_commit(&run, &scope, ended_as).await;
        }
        result
    }

    /// Rolls back at the job's request, and continues in the background if its future is dropped.
    pub(crate) fn roll_back(mut self) -> ToTheEnd<()> {
        ToTheEnd::new(self.runtime(), self.send_rollback())
    }

    async fn send_rollback(mut self) {
        outcome::before_rollback(&mut self.ticket, self.poison);
        let end = roll_back(self.tx, &self.shared, self.ticket.run()).await;
        // If MySQL shows no sign of an early COMMIT, a deadlock has most likely ended the
        // transaction, and that commits nothing.
        if self.shared.dialect().detects_early_commits()
            || end.is_early
            || end.why == NO_TRANSACTION
        {
            outcome::of_rollback(&mut self.ticket, &end);
        }
        self.ticket.finish().await;
    }
}

async fn roll_back(tx: Transaction, shared: &FenceState, run: &Run) -> End {
    let tx_id = tx.tx_id.clone();
    check_early_end(tx.roll_back().await, shared, run, &tx_id).await
}

/// If the transaction had already ended, its receipt shows whether the job has committed it.
async fn check_early_end(end: End, shared: &FenceState, run: &Run, tx_id: &str) -> End {
    if shared.dialect().detects_early_commits()
        || !shared.receipts
        || end.outcome != Outcome::Unknown
    {
        return end;
    }
    match receipts::look_up(shared, &run.id, tx_id, None).await.outcome {
        Outcome::Unknown => end,
        Outcome::RolledBack if end.why == MAYBE_DEADLOCK => {
            let why = "an earlier statement had rolled the transaction back, as a deadlock does";
            End::rolled_back().in_place_of_commit(why, None)
        }
        found => End { is_early: found == Outcome::Committed, ..end },
    }
}

/// A hint for a disconnect, because not every server reports that it has ended an idle transaction.
/// `timeout` is the idle timeout, if it was exceeded. On Citus, the hint names a worker that
/// failed.
pub(crate) fn disconnect_hint(
    dialect: Dialect,
    timeout: Option<Duration>,
    error: Option<&sqlx::Error>,
) -> String {
    if let Some(worker) = error.and_then(|it| dialect.failed_worker(it)) {
        return format!(" (on Citus worker {worker})");
    }
    match timeout {
        Some(timeout) if error.is_some_and(|it| is_disconnect(dialect, it)) => format!(
            " (the transaction was idle for longer than its `idle_limit`, {timeout:?} here: move \
             slow work out of it)"
        ),
        _ => String::new(),
    }
}

/// Returns `None` if the fencing check has failed. Must not be dropped half-way.
async fn begin_on(
    mut conn: Connection,
    shared: Arc<FenceState>,
    beginning: Ticket,
    opening: Opening,
) -> Result<Option<Begun>, sqlx::Error> {
    let dialect = shared.dialect();
    let tx_id = new_tx_id();
    let run = beginning.run();
    let link = &mut conn.link(&shared.tables);
    let Some(session) = dialect.begin(link, &run.id, &tx_id, &opening).await? else {
        return Ok(None);
    };
    let watch = Watch::new(&shared, session, opening.ttl);
    let mut tx = Transaction::new(conn, run.clone(), tx_id, watch);
    tx.suspension = dialect.has_one_writer().then(|| run.lease.suspend_deadline());
    tx.screen = Screen::for_writes(dialect.syntax());
    Ok(Some(Begun { tx, beginning }))
}
