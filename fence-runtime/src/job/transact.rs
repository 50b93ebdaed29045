//! Runs a job's closure in a fenced transaction on one of fence's own connections.

use super::context::FenceCtx;
use crate::{
    base::error::Error,
    db::{Backend, LeaseAfter},
    lease::{
        run_state::{Event, Stage},
        state::ticket::Ticket,
        tx::fenced::{FencedTx, TxOptions},
    },
};

pub(super) const NOT_RECORDED: &str = "its step could not be recorded";

impl<DB: Backend, L> FenceCtx<DB, L> {
    /// Call it before the first await, so that a future that is never polled fails the run.
    pub(super) fn write_ticket(&self) -> Ticket {
        Ticket::new(self.run(), Stage::Wanted)
    }

    /// The same for a completion. From now on, the run succeeds only if a completion commits.
    pub(super) fn completion_ticket(&self) -> Ticket {
        self.run().state.apply(Event::CompletionWanted);
        self.write_ticket()
    }

    /// `closing` turns the value of `body` into the result, and into what fence writes before the
    /// commit.
    pub(super) async fn transact<T, U, E: From<Error>>(
        &self,
        ticket: Ticket,
        options: TxOptions,
        body: impl AsyncFnOnce(&mut FencedTx<'_, DB, L>) -> Result<T, E>,
        closing: impl FnOnce(T) -> Result<(U, LeaseAfter), Error>,
    ) -> Result<U, E> {
        let mut tx = FencedTx::begin(&self.shared, ticket, self.lease(), options).await?;
        let closure = tx.inner.closure();
        let error = match closure.scope(body(&mut tx)).await.map(closing) {
            Ok(Ok((value, lease))) => {
                tx.commit_and(lease).await?;
                return Ok(value);
            }
            Ok(Err(error)) => {
                tx.inner.poison = Some(NOT_RECORDED);
                error.into()
            }
            Err(error) => error,
        };
        tx.rollback().await;
        Err(error)
    }
}
