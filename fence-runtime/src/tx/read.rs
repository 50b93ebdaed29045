//! A transaction that the server keeps read-only.

use std::{fmt, marker::PhantomData, sync::Arc};

use sqlx::Executor;

#[cfg(feature = "testing")]
use crate::{
    backend::Driver,
    state::injector::{Hooks, Kind},
};
use crate::{
    backend::{Backend, End, Outcome, Transactions, new_mark},
    compiled,
    connection::{
        budget::Access,
        pool::Connection,
        timeout::{ToTheEnd, answered},
    },
    error::{Error, ErrorKind},
    keeper::held_lease::{Term, TrackedTx},
    state::shared::{Shared, database_error},
    tx::{
        silence::{SILENT, Watch},
        transaction::Transaction,
    },
};

/// A read-only transaction. All its queries see one snapshot, and the server rejects writes.
///
/// Reads are not fenced. The data may be stale once the lease is lost, which the next fenced
/// transaction detects. Dropping a `ReadTx` ends it and closes its connection.
#[must_use = "open a read to read from it"]
pub struct ReadTx<'c, DB: Backend> {
    pub(super) tx: Transaction<DB>,
    context: PhantomData<&'c ()>,
    #[cfg(feature = "testing")]
    hooks: Hooks,
}

impl<DB: Backend> ReadTx<'_, DB> {
    pub(crate) async fn begin(shared: &Arc<Shared<DB>>, term: &Arc<Term>) -> Result<Self, Error> {
        #[cfg(feature = "testing")]
        let hooks = {
            let kind = Kind::Read { may_block_writers: DB::Protocol::ONE_WRITER };
            shared.injectors.before(term, kind).await
        };
        let begun = shared.connections.begin(term.id.owner, Access::Read, |conn| {
            begin_on(conn, shared.clone(), TrackedTx::beginning(term.clone()))
        });
        let mut tx = begun.await.map_err(|error| {
            term.id.named_in(database_error::<DB>("a read could not be opened", error))
        })?;
        tx.hand_over();
        #[cfg(feature = "testing")]
        hooks.inside().await;
        Ok(Self {
            tx,
            context: PhantomData,
            #[cfg(feature = "testing")]
            hooks,
        })
    }

    /// An sqlx executor that runs queries in this transaction.
    pub fn executor(&mut self) -> impl Executor<'_, Database = DB> {
        self.tx.executor()
    }

    /// Ends the transaction and keeps its connection for reuse.
    ///
    /// # Errors
    /// [`ErrorKind::RolledBack`] if the transaction had already ended, so that later queries may
    /// have seen another snapshot.
    ///
    /// # Cancel safety
    /// Once polled, it continues in the background.
    pub async fn close(self) -> Result<(), Error> {
        compiled::close_read(self).await
    }

    pub(crate) async fn close_inner(self) -> Result<(), Error> {
        let mut tx = self.tx;
        ToTheEnd::new(tx.runtime(), async move {
            tx.tracked().ending();
            let (term, limit) = (tx.term().clone(), tx.response_timeout());
            let (is_silent, (mut link, mark)) = (tx.watch.is_silent(), tx.parts());
            let end = match is_silent {
                true => End::unknown(SILENT, None),
                false => answered(limit, DB::Protocol::end_read(&mut link, &mark))
                    .await
                    .unwrap_or_else(|error| End::unknown("the database did not respond", error)),
            };
            drop(tx.give_back(end.reusable));
            #[cfg(feature = "testing")]
            self.hooks.after().await;
            match end.outcome {
                Outcome::RolledBack => Ok(()),
                Outcome::Committed | Outcome::Unknown => {
                    let message = format!("the read-only transaction ended early: {}", end.why);
                    Err(term.id.error(ErrorKind::RolledBack, message).because(end.error))
                }
            }
        })
        .await
    }
}

impl<DB: Backend> fmt::Debug for ReadTx<'_, DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadTx").finish_non_exhaustive()
    }
}

/// Must not be dropped half-way.
async fn begin_on<DB: Backend>(
    mut conn: Connection<DB>,
    shared: Arc<Shared<DB>>,
    tracked: TrackedTx,
) -> Result<Transaction<DB>, sqlx::Error> {
    let term = tracked.term();
    let session = DB::Protocol::begin_read(&mut conn.link(&shared.tables), &term.id).await?;
    let watch = Watch::new(&shared, session, term.settings.ttl);
    Ok(Transaction::new(conn, tracked, new_mark(), watch))
}
