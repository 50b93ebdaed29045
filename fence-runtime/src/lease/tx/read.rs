//! A transaction that the server keeps read-only.

use std::{fmt, marker::PhantomData, sync::Arc};

use futures_util::future::BoxFuture;
use sqlx::Executor;

#[cfg(feature = "testing")]
use crate::lease::state::injector::Kind;
use crate::{
    base::error::{Error, ErrorKind},
    db::{
        Backend, End, Outcome,
        connection::{
            budget::Access,
            pool::Connection,
            timeout::{ToTheEnd, with_timeout},
        },
        new_tx_id,
    },
    lease::{
        run_state::{Stage, TxEnd, TxEvent},
        state::{
            active_run::Run,
            shared::{FenceState, database_error},
            ticket::Ticket,
        },
        tx::{
            silence::Watch,
            transaction::{Begun, Transaction},
        },
    },
};

pub(super) const NOT_OPENED: &str = "a read could not be opened";

/// A read-only transaction. All its queries see one snapshot, and the server rejects writes.
///
/// Reads are not fenced. The data may be stale once the lease is lost, which the next fenced
/// transaction detects. Dropping a `ReadTx` ends it and closes its connection.
#[must_use = "open a read to read from it"]
pub struct ReadTx<'c, DB: Backend> {
    pub(super) tx: Transaction,
    ticket: Ticket,
    context: PhantomData<&'c fn() -> DB>,
}

impl<DB: Backend> ReadTx<'_, DB> {
    pub(crate) fn begin<'a>(
        shared: &'a Arc<FenceState>,
        run: &'a Arc<Run>,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let (tx, ticket) = begin(shared, run).await?;
            Ok(Self { tx, ticket, context: PhantomData })
        })
    }

    /// An sqlx executor that runs queries in this transaction.
    pub fn executor(&mut self) -> impl Executor<'_, Database = DB> {
        self.tx.executor::<DB>()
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
        close(self.tx, self.ticket).await
    }
}

fn close(mut tx: Transaction, mut ticket: Ticket) -> ToTheEnd<Result<(), Error>> {
    ToTheEnd::new(tx.runtime(), async move {
        ticket.end(TxEnd::RolledBack);
        let run = ticket.run().clone();
        let timeout = tx.response_timeout();
        let failure = tx.watch.failure();
        let (mut link, tx_id) = tx.parts();
        let end = match failure {
            Some(failure) => End::unknown(failure.reason(), None),
            None => with_timeout(timeout, link.dialect().end_read(&mut link, &tx_id))
                .await
                .unwrap_or_else(|error| End::unknown("the database did not respond", error)),
        };
        tx.give_back(end.reusable);
        ticket.finish().await;
        match end.outcome {
            Outcome::RolledBack => Ok(()),
            Outcome::Committed | Outcome::Unknown => {
                let message = format!("the read-only transaction ended early: {}", end.why);
                Err(run.id.error(ErrorKind::RolledBack, message).because(end.error))
            }
        }
    })
}

impl<DB: Backend> fmt::Debug for ReadTx<'_, DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadTx").finish_non_exhaustive()
    }
}

async fn begin(shared: &Arc<FenceState>, run: &Arc<Run>) -> Result<(Transaction, Ticket), Error> {
    let dialect = shared.dialect();
    let mut ticket = Ticket::new(run, Stage::Optional);
    #[cfg(feature = "testing")]
    {
        let kind = Kind::Read { may_block_writers: dialect.has_one_writer() };
        ticket.hooks = shared.injectors.before(run, kind).await;
    }
    shared.await_earlier_commits(run, NOT_OPENED).await?;
    let begun = shared.connections.begin(run.id.owner, Access::Read, |conn| {
        begin_on(conn, shared.clone(), Ticket::new(run, Stage::Settling))
    });
    let begun =
        begun.await.map_err(|error| run.id.named_in(database_error(dialect, NOT_OPENED, error)))?;
    let tx = begun.hand_over(None);
    ticket.advance(TxEvent::Opened);
    #[cfg(feature = "testing")]
    ticket.hooks.inside().await;
    Ok((tx, ticket))
}

/// Must not be dropped half-way.
async fn begin_on(
    mut conn: Connection,
    shared: Arc<FenceState>,
    beginning: Ticket,
) -> Result<Begun, sqlx::Error> {
    let run = beginning.run();
    let session = shared.dialect().begin_read(&mut conn.link(&shared.tables), &run.id).await?;
    let watch = Watch::new(&shared, session, run.lease.settings.ttl);
    let tx = Transaction::new(conn, run.clone(), new_tx_id(), watch);
    Ok(Begun { tx, beginning })
}
