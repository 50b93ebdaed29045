//! Reports each stage of a transaction to its [`Term`].

use std::sync::Arc;

use tracing::debug;

use super::{Ended, TARGET, Term, Turn, lock};
use crate::backend::{Identity, Outcome};

/// A transaction as its term keeps track of it, from before it begins until it has ended
/// completely.
pub(crate) struct TrackedTx {
    term: Arc<Term>,
    is_open: bool,
    /// When the job left it.
    left: Option<Turn>,
    suspends: bool,
    completes: bool,
    is_in_doubt: bool,
    /// What the run is told if this is dropped before the transaction's end is known.
    if_dropped: Option<Ended>,
}

impl TrackedTx {
    pub(crate) fn beginning(term: Arc<Term>) -> Self {
        term.transactions.send_modify(|transactions| transactions.beginning_or_ending += 1);
        Self {
            term,
            is_open: false,
            left: None,
            suspends: false,
            completes: false,
            is_in_doubt: false,
            if_dropped: None,
        }
    }

    /// No other transaction of the run begins until this is dropped.
    #[cfg(feature = "postgres")]
    pub(crate) fn doubt(&mut self) {
        self.is_in_doubt = true;
        self.term.transactions.send_modify(|transactions| transactions.in_doubt += 1);
    }

    /// Nobody can take over, or renew, until the transaction ends: the local deadline stands still.
    pub(crate) fn suspend_deadline(&mut self) {
        self.suspends = true;
        lock(&self.term.clock).suspended_by += 1;
    }

    /// The transaction is in the job's hands. One whose `begin()` was dropped never gets there: it
    /// is ended in the background.
    pub(crate) fn handed_over(&mut self) {
        self.is_open = true;
        self.term.transactions.send_modify(|transactions| {
            transactions.beginning_or_ending -= 1;
            transactions.open += 1;
        });
    }

    /// The job leaves the transaction.
    pub(crate) fn ending(&mut self) {
        self.left();
        if std::mem::take(&mut self.is_open) {
            self.term.transactions.send_modify(|transactions| {
                transactions.open -= 1;
                transactions.beginning_or_ending += 1;
            });
        }
    }

    fn left(&mut self) -> Turn {
        *self.left.get_or_insert_with(|| lock(&self.term.last).next_turn())
    }

    fn set_ended(&mut self, ended: Ended) {
        let left = self.left();
        self.term.set_ended(left, ended);
    }

    /// The commit that is about to be sent also releases the lease.
    pub(crate) fn completing(&mut self) {
        self.completes = true;
        self.term.transactions.send_modify(|transactions| transactions.completing += 1);
    }

    /// Where the lease was not released, or nobody knows, it is kept and released as any other.
    fn stop_completing(&mut self, is_committed: bool) {
        if std::mem::take(&mut self.completes) {
            self.term.transactions.send_modify(|transactions| {
                transactions.completing -= 1;
                transactions.is_completed |= is_committed;
            });
            if is_committed {
                let Identity { name: lease, token, .. } = &self.term.id;
                debug!(target: TARGET, %lease, %token, "lease released");
            }
        }
    }

    /// There is something to commit, or it is being committed.
    pub(crate) fn if_dropped(&mut self, ended: Ended) {
        self.if_dropped = Some(ended);
    }

    pub(crate) fn dropped(&mut self) {
        if let Some(ended) = self.if_dropped.take() {
            self.set_ended(ended);
        }
    }

    pub(crate) fn ended(&mut self, ended: Ended) {
        self.stop_completing(ended.outcome == Outcome::Committed);
        self.if_dropped = None;
        self.set_ended(ended);
    }

    /// The job has asked for the rollback: noted only if there was something to commit.
    pub(crate) fn rolled_back(&mut self) {
        if self.if_dropped.take().is_some() {
            self.set_ended(Ended::rolled_back());
        }
    }

    pub(crate) fn term(&self) -> &Arc<Term> {
        &self.term
    }
}

impl Drop for TrackedTx {
    fn drop(&mut self) {
        self.stop_completing(false);
        self.dropped();
        if self.is_in_doubt {
            self.term.transactions.send_modify(|transactions| transactions.in_doubt -= 1);
        }
        if self.suspends {
            lock(&self.term.clock).suspended_by -= 1;
        }
        self.ending();
        self.term.transactions.send_modify(|transactions| transactions.beginning_or_ending -= 1);
    }
}
