//! Notes the transactions that a job wanted and did not get, so that its run is no success.

use super::context::FenceCtx;
use crate::{
    backend::{Backend, LeaseAfter},
    error::{Error, ErrorKind},
    keeper::held_lease::{Ended, Term},
    tx::fenced::{FencedTx, TxOptions},
};

pub(super) const NOT_RECORDED: &str = "its step could not be recorded";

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

    /// Passes on the result of a try to begin. A rejection has been noted with its own reason.
    pub(super) fn check<T>(&mut self, begun: Result<T, Error>) -> Result<T, Error> {
        use ErrorKind::{Completed, Lost, RolledBack};
        if let Err(Lost | Completed | RolledBack) = begun.as_ref().map_err(Error::kind) {
            self.0 = None;
        }
        begun
    }
}

impl Drop for Intent<'_> {
    fn drop(&mut self) {
        if let Some((term, why)) = self.0 {
            term.set_last(Ended::abandoned(why));
        }
    }
}

impl<DB: Backend, L> FenceCtx<DB, L> {
    /// Call it before the first await, so that it covers a future that is never polled.
    pub(super) fn intends_to_write(&self) -> Intent<'_> {
        let why = "it was never awaited, was dropped before it was open, or could not be opened";
        Intent::new(self.term(), why)
    }

    /// Runs `body` in a fenced transaction. `closing` turns its value into the result, and into
    /// what fence writes before the commit.
    pub(super) async fn transact<T, U, E: From<Error>>(
        &self,
        mut intent: Intent<'_>,
        options: TxOptions,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
        closing: impl FnOnce(T) -> Result<(U, LeaseAfter), Error>,
    ) -> Result<U, E> {
        let mut tx = intent.check(self.begin_with(options).await)?;
        intent.settle();
        // Dropped before `tx`, which then notes a more exact reason if SQL has run.
        let running = Intent::new(self.term(), "its closure was dropped before it had ended");
        let done = body(&mut tx).await;
        running.settle();
        match done.map(closing) {
            Ok(Ok((value, lease))) => {
                tx.commit_and(lease).await?;
                Ok(value)
            }
            Ok(Err(error)) => {
                let _abandoned = Intent::new(self.term(), NOT_RECORDED);
                tx.rollback().await;
                Err(error.into())
            }
            Err(error) => {
                tx.rollback().await;
                Err(error)
            }
        }
    }
}
