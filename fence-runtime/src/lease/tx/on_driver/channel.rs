//! Sends fence's own statements through another driver, each with a timeout.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, Either, select};

use crate::{
    db::{
        End,
        connection::{
            budget::{Access, Budget, IdleTimeout, Permit, Size},
            timeout::with_timeout,
        },
        new_tx_id, on_driver,
    },
    lease::{
        driver::{Driver, DriverFuture},
        run_state::loss::Loss,
        sealed::Fenced,
        state::{active_run::Run, shared::FenceState},
        tx::silence::Watch,
    },
};

/// A connection of the driver's pool. Dropping it closes it, because it may be in a transaction.
pub(crate) struct Lent<D: Driver> {
    conn: Option<D::Lent>,
    _permit: Permit,
}

impl<D: Driver> Lent<D> {
    /// Returns the connection to its pool, if its transaction has ended cleanly.
    pub(crate) fn give_back(mut self, end: &End) {
        if end.reusable {
            self.conn = None;
        }
    }
}

impl<D: Driver> Drop for Lent<D> {
    fn drop(&mut self) {
        if let Some(conn) = self.conn.take() {
            D::discard(conn);
        }
    }
}

/// The operations that a fenced transaction and a read have in common.
#[derive(Clone)]
pub(crate) struct Channel {
    pub(super) shared: Arc<FenceState>,
    pub(super) run: Arc<Run>,
    /// The transaction's ID.
    pub(super) tx_id: String,
    timeout: Duration,
    watch: Arc<Watch>,
}

impl Channel {
    pub(super) fn new(shared: &Arc<FenceState>, run: &Arc<Run>) -> Self {
        let timeout = shared.connections.connector.response_timeout;
        let tx_id = new_tx_id();
        let watch = Watch::new(shared, on_driver::session(&tx_id), run.lease.settings.ttl);
        Self { shared: shared.clone(), run: run.clone(), tx_id, timeout, watch }
    }

    #[inline(never)]
    pub(super) fn idle_timeout(&self, timeout: Duration) -> Option<IdleTimeout> {
        self.watch.idle_timeout(timeout)
    }

    pub(super) async fn response<T>(&self, request: DriverFuture<'_, T>) -> sqlx::Result<T> {
        with_timeout(self.timeout, request).await?.map_err(|error| error.0)
    }

    /// deadpool waits for ever by default, and the run would keep its lease meanwhile.
    pub(super) async fn lend<D: Driver>(
        &self,
        db: &Fenced<D>,
        access: Access,
        idle_timeout: Option<IdleTimeout>,
    ) -> sqlx::Result<Lent<D>> {
        // A deadpool can be resized, and has the size 0 once it is closed.
        db.budget.resize(Size::fixed(db.pool.max_connections().unwrap_or(usize::MAX).max(1)));
        let permit = self.permit(&db.budget, access).await?;
        let lent = tokio::time::timeout(self.timeout, db.pool.lend()).await;
        let conn = lent.map_err(|_| sqlx::Error::PoolTimedOut)?.map_err(|error| error.0)?;
        permit.hand_over(idle_timeout);
        Ok(Lent { conn: Some(conn), _permit: permit })
    }

    #[inline(never)]
    fn permit<'a>(
        &'a self,
        budget: &'a Arc<Budget>,
        access: Access,
    ) -> BoxFuture<'a, sqlx::Result<Permit>> {
        Box::pin(
            async move { Ok(budget.acquire(self.run.id.owner, access, self.timeout, None).await?) },
        )
    }

    pub(super) async fn begin<'t, D: Driver>(
        &self,
        lent: &'t mut Lent<D>,
        sql: String,
    ) -> sqlx::Result<D::Transaction<'t>> {
        let conn = lent.conn.as_mut().expect("a connection is there until it is given back");
        self.response(D::begin(conn, sql)).await
    }

    /// Awaits the job's closure. fence cannot interrupt the driver's statements, so the run loses
    /// its lease if the transaction disappears from the server.
    pub(crate) async fn watch<T>(&self, closure: impl Future<Output = T>) -> T {
        match select(pin!(closure), self.watch.clone().silence(None)).await {
            Either::Left((result, _)) => result,
            Either::Right(((), closure)) => {
                self.run.lease.lose(Loss::Silent);
                closure.await
            }
        }
    }

    /// See [`on_driver::abort`].
    pub(super) async fn abort(&self) -> Option<End> {
        let args = (self.run.id.clone(), self.tx_id.clone());
        let found = self
            .shared
            .run_query("", args, |link, (id, tx_id)| Box::pin(on_driver::abort(link, id, tx_id)));
        found.await.ok().flatten()
    }

    /// The outcome is unknown if the job had already ended the transaction.
    pub(super) async fn roll_back<D: Driver>(&self, mut open: D::Transaction<'_>) -> End {
        if let Err(error) = self.response(D::send(&mut open, on_driver::PROVE_ROLLBACK)).await {
            return on_driver::end_after(error);
        }
        let is_clean =
            D::is_outermost(&mut open) && self.response(D::roll_back(open)).await.is_ok();
        End::rolled_back().reusable(is_clean)
    }
}
