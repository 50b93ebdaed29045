//! Opens the further job connections that the budget wants.

use std::sync::Arc;

use futures_util::{FutureExt, future::BoxFuture};

use super::{Connection, Connections, User};
use crate::db::connection::budget::Growing;

/// The job connections, as one waiting request sees them.
pub(super) struct PoolFor<'a> {
    pub(super) pool: &'a Arc<Connections>,
    pub(super) user: User,
}

impl Growing for PoolFor<'_> {
    fn open(&self) -> usize {
        self.pool.jobs.open()
    }

    /// The connection belongs to the run in whose task `after_connect` has run. If another run gets
    /// it, the other hooks run first.
    fn open_another(&self) -> BoxFuture<'_, sqlx::Result<()>> {
        let Self { pool, user } = *self;
        Box::pin(async move {
            let timeout = pool.silence_timeout();
            let _login = pool.jobs.idle.begin_further_login(timeout);
            // If the server has room for only one more connection, lease queries must get it.
            if pool.leases.open() == 0 {
                // In a task, so that the hooks do not give all lease queries this job's tenant.
                let pool = pool.clone();
                let open =
                    async move { pool.take(User::LeaseQuery).await.map(Connection::finished) };
                tokio::spawn(open.boxed()).await.map_err(|_| sqlx::Error::WorkerCrashed)??;
            }
            pool.rejected.give_way(user.priority(), None).await;
            let live = pool.connect(user, timeout).await?;
            pool.jobs.idle.push(live, &*pool.connector.pool);
            Ok(())
        })
    }
}
