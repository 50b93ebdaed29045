//! Begins, commits and rolls back a fenced transaction of another driver.
//!
//! The driver's transaction borrows its connection, so it cannot end in the background. If the job
//! is dropped, the connection is closed. If COMMIT may have been sent, its receipt is looked up.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::{runtime::Handle, time::Instant};

use super::{
    DriverTx,
    channel::{Channel, Lent},
    early_commit::InspectOnDrop,
};
use crate::{
    base::error::Error,
    db::{
        Dialect, End, LeaseAfter, List, NESTED, Opening, Outcome,
        connection::{budget::Access, timeout::ToTheEnd},
        distribution::CommitId,
        on_driver,
    },
    lease::{
        driver::Driver,
        run_state::TxEvent,
        sealed::Fenced,
        state::{shared::FenceState, ticket::Ticket, workers::Scope},
        tx::{
            admission::{self, NotBegun},
            fenced::TxOptions,
            follow_up,
            lifecycle::disconnect_hint,
            outcome, receipts,
        },
    },
};

/// All of a transaction that does not depend on its driver. Methods return boxed futures where they
/// query the database, so that the user's crate does not compile those queries.
pub(crate) struct Lifecycle {
    pub(crate) channel: Channel,
    ticket: Ticket,
    opening: Opening,
    /// What follows a successful commit.
    updates: Option<List>,
    tries: usize,
    begun: Instant,
}

impl Lifecycle {
    fn dialect(&self) -> Dialect {
        self.channel.shared.dialect()
    }

    #[inline(never)]
    pub(crate) fn start(
        shared: &Arc<FenceState>,
        mut ticket: Ticket,
        options: TxOptions,
    ) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            ticket
                .run()
                .id
                .receipts
                .has_other_driver
                .store(true, std::sync::atomic::Ordering::SeqCst);
            let opening = options.opening(ticket.run().lease.settings.ttl, shared.isolation, true);
            admission::admit(shared, &mut ticket, &opening).await?;
            let channel = Channel::new(shared, ticket.run());
            Ok(Self { channel, ticket, opening, updates: None, tries: 0, begun: Instant::now() })
        })
    }

    pub(crate) async fn lend<D: Driver>(&self, pool: &Fenced<D>) -> Result<Lent<D>, Error> {
        let idle_timeout = self.channel.idle_timeout(self.opening.idle_limit);
        let lent = self.channel.lend(pool, Access::Transaction, idle_timeout).await;
        lent.map_err(|error| admission::not_opened(self.dialect(), &self.channel.run.id, error))
    }

    pub(crate) async fn begin<'t, D: Driver>(
        &self,
        lent: &'t mut Lent<D>,
    ) -> Result<D::Transaction<'t>, NotBegun> {
        let Channel { shared, run, tx_id, .. } = &self.channel;
        let settings = shared.connections.job_settings();
        let sql = on_driver::begin(&shared.tables, &settings, &run.id, tx_id, &self.opening);
        match self.channel.begin(lent, sql).await {
            Err(error) if on_driver::is_rejected(&error) => Err(NotBegun::Rejected),
            begun => begun.map_err(NotBegun::Failed),
        }
    }

    /// Returns the job's error, unless [`begin`](Self::begin) should be retried.
    #[inline(never)]
    pub(crate) fn allow_retry(&mut self, failure: NotBegun) -> BoxFuture<'_, Result<(), Error>> {
        self.tries += 1;
        let shared = &self.channel.shared;
        Box::pin(admission::allow_retry(shared, &mut self.ticket, failure, self.tries))
    }

    /// Precedes the job's closure.
    pub(crate) fn hand_over(&mut self) -> Result<(), Error> {
        admission::confirm(&self.channel.shared, &mut self.ticket)?;
        // fence cannot see whether the closure sends SQL.
        self.ticket.advance(TxEvent::Used);
        self.begun = Instant::now();
        Ok(())
    }

    /// Rolls back after an error of the job, or for fence's own `reason`.
    pub(crate) async fn roll_back<D: Driver, L>(
        &mut self,
        tx: DriverTx<'_, D, L>,
        reason: Option<&'static str>,
    ) -> End {
        outcome::before_rollback(&mut self.ticket, reason.or(tx.poison));
        let inspection = InspectOnDrop::new(&self.channel);
        let end = self.channel.roll_back::<D>(tx.open).await;
        let end = self.check_rollback(end).await;
        inspection.cancel();
        outcome::of_rollback(&mut self.ticket, &end);
        end
    }

    /// A connection that has failed could not prove that its transaction was still open.
    #[inline(never)]
    fn check_rollback(&self, end: End) -> BoxFuture<'_, End> {
        Box::pin(async move {
            if end.reusable || end.outcome != Outcome::RolledBack {
                return end;
            }
            self.channel.abort().await.unwrap_or(end)
        })
    }

    /// Follows the end of the transaction, once its connection is given back.
    pub(crate) async fn finish(self) {
        self.ticket.finish().await;
    }

    /// Proves the transaction, and makes fence's own writes. The error is how it has ended instead.
    async fn prepare_commit<'t, D: Driver, L>(
        &mut self,
        tx: DriverTx<'t, D, L>,
        lease: &LeaseAfter,
    ) -> Result<D::Transaction<'t>, End> {
        let DriverTx { mut open, poison, .. } = tx;
        let nested = (!D::is_outermost(&mut open)).then_some(NESTED);
        if let Err(why) = outcome::before_commit(&mut self.ticket, lease, poison.or(nested)) {
            return Err(self.channel.roll_back::<D>(open).await.in_place_of_commit(why, None));
        }
        match self.send_closing::<D>(&mut open, lease).await {
            Ok(()) => Ok(open),
            Err(error) if on_driver::is_aborted(&error) => {
                let end = self.channel.roll_back::<D>(open).await;
                Err(end.in_place_of_commit("a statement in it had failed", error))
            }
            Err(error) => Err(on_driver::end_after(error)),
        }
    }

    async fn send_closing<D: Driver>(
        &self,
        open: &mut D::Transaction<'_>,
        lease: &LeaseAfter,
    ) -> sqlx::Result<()> {
        let Channel { shared, run, tx_id, .. } = &self.channel;
        shared.expect_commit(run, &self.scope());
        let closing = on_driver::closing(&shared.tables, &run.id, tx_id, lease);
        if let Some(secret) = &closing.secret {
            self.channel.response(D::send_bound(open, on_driver::BIND_SECRET, secret)).await?;
        }
        self.channel.response(D::send(open, &closing.sql)).await
    }

    fn scope(&self) -> Scope {
        Scope::Commit(CommitId::Receipt(self.channel.tx_id.clone()))
    }

    async fn report(mut self, mut end: End, lease: LeaseAfter) -> Result<(), Error> {
        let Channel { shared, run, tx_id, .. } = &self.channel;
        let idle = Some(self.opening.idle_limit).filter(|limit| self.begun.elapsed() >= *limit);
        if end.lacks_response {
            let found = receipts::look_up(shared, &run.id, tx_id, None).await;
            end = outcome::after_lookup(end, found);
        } else {
            end = self.check_rollback(end).await;
        }
        let hint = disconnect_hint(self.dialect(), idle, end.error.as_ref());
        let ended_as = end.outcome;
        let scope = self.scope();
        let result = outcome::of_commit(&mut self.ticket, end, &lease, &hint);
        if let Some(updates) = self.updates.take().filter(|_| result.is_ok()) {
            follow_up::write(shared, run, outcome::progress_of(&lease), updates).await;
        }
        self.ticket.finish().await;
        // This wait needs the receipt.
        shared.await_own_commit(run, &scope, ended_as).await;
        if result.is_ok() {
            receipts::spend(shared, &run.id, tx_id).await;
        }
        result
    }
}

/// A transaction that the job wants committed. If this is dropped, its outcome is reported in the
/// background, and the run waits for that.
pub(crate) struct Commit {
    /// `None` once the report has started.
    lifecycle: Option<Lifecycle>,
    lease: LeaseAfter,
    /// How the transaction ends if its connection is closed now.
    pub(crate) end: End,
    runtime: Handle,
}

impl Commit {
    pub(crate) async fn send<D: Driver, L>(
        mut lifecycle: Lifecycle,
        tx: DriverTx<'_, D, L>,
        mut lease: LeaseAfter,
    ) -> Self {
        let run = &lifecycle.channel.run;
        lifecycle.updates =
            follow_up::take(lifecycle.dialect(), &mut lease, run, &lifecycle.opening);
        let end = End::rolled_back().in_place_of_commit("it was dropped before its commit", None);
        let mut commit = Self { lifecycle: None, lease, end, runtime: Handle::current() };
        let lifecycle = commit.lifecycle.insert(lifecycle);
        let open = match lifecycle.prepare_commit(tx, &commit.lease).await {
            Ok(open) => open,
            Err(end) => {
                commit.end = end;
                return commit;
            }
        };
        commit.end = End::lost_response("it was dropped during its commit", None);
        let committing = async {
            match lifecycle.channel.response(D::commit(open)).await {
                Ok(()) => End::committed().reusable(true),
                Err(error) => End::lost_response("its COMMIT failed", error),
            }
        };
        #[cfg(feature = "testing")]
        let committing = lifecycle.ticket.hooks.commit(committing);
        commit.end = committing.await;
        commit
    }

    /// Call it after giving the connection back, because a lookup waits for an open transaction.
    pub(crate) async fn outcome(mut self) -> Result<(), Error> {
        self.start_report().expect("only this method and `drop` start the report").await
    }

    #[inline(never)]
    fn start_report(&mut self) -> Option<ToTheEnd<Result<(), Error>>> {
        let lifecycle = self.lifecycle.take()?;
        let end = std::mem::replace(&mut self.end, End::rolled_back());
        let lease = std::mem::replace(&mut self.lease, LeaseAfter::Released);
        Some(ToTheEnd::new(self.runtime.clone(), lifecycle.report(end, lease)))
    }
}

impl Drop for Commit {
    fn drop(&mut self) {
        drop(self.start_report());
    }
}
