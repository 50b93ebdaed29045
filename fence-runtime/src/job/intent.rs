//! Notes the transactions that a job wanted and did not get, so that its run is no success.

use super::context::FenceCtx;
use crate::{
    backend::Backend,
    error::{Error, ErrorKind},
    keeper::held_lease::{Ended, Term},
    tx::fenced::{FencedTx, TxOptions},
};

/// A write that the job wants to make. Unless it is settled, dropping it counts as an
/// [abandoned](Ended::abandoned) transaction.
pub(super) struct Intent<'c>(Option<(&'c Term, &'static str)>);

impl<'c> Intent<'c> {
    pub(super) fn new(term: &'c Term, why: &'static str) -> Self {
        Self(Some((term, why)))
    }

    pub(super) fn settle(mut self) {
        self.0 = None;
    }

    /// Follows the attempt to begin. A rejection has already been noted, with its own reason.
    pub(super) fn settle_unless_failed<T>(self, begun: &Result<T, Error>) {
        use ErrorKind::{Completed, Lost, RolledBack};
        if let Ok(_) | Err(Lost | Completed | RolledBack) = begun.as_ref().map_err(Error::kind) {
            self.settle();
        }
    }
}

impl Drop for Intent<'_> {
    fn drop(&mut self) {
        if let Some((term, why)) = self.0 {
            term.set_last(Ended::abandoned(why));
        }
    }
}

/// A transaction that a closure of the job works in.
pub(super) struct Open<'c, DB: Backend, L> {
    /// Dropped before `tx`, which then notes a more exact reason if SQL has run.
    intent: Intent<'c>,
    pub(super) tx: FencedTx<'c, DB, L>,
}

impl<'c, DB: Backend, L> Open<'c, DB, L> {
    /// Rolls back if the closure has failed.
    pub(super) async fn unless_failed<T, E>(
        self,
        done: Result<T, E>,
    ) -> Result<(FencedTx<'c, DB, L>, T), E> {
        let Self { intent, tx } = self;
        intent.settle();
        match done {
            Ok(value) => Ok((tx, value)),
            Err(error) => {
                tx.rollback().await;
                Err(error)
            }
        }
    }
}

impl<DB: Backend, L> FenceCtx<DB, L> {
    /// Call it before the first await, so that it covers a future that is never polled.
    pub(super) fn intends_to_write(&self) -> Intent<'_> {
        let why = "it was never awaited, was dropped before it was open, or could not be opened";
        Intent::new(self.term(), why)
    }

    pub(super) async fn open(
        &self,
        intent: Intent<'_>,
        options: TxOptions,
    ) -> Result<Open<'_, DB, L>, Error> {
        let begun = self.begin_with(options).await;
        intent.settle_unless_failed(&begun);
        let why = "its closure was dropped before it had ended";
        begun.map(|tx| Open { intent: Intent::new(self.term(), why), tx })
    }
}
