//! A copy of the service's pool whose sessions cannot write.
//!
//! Only its `after_connect` hook differs. sqlx can neither chain hooks nor return them, so that
//! hook replaces each new connection by one that has run the service's hook.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use sqlx::{Executor, Pool};

use super::{connector::close, hooks::Hooked, pool::Connections};
use crate::backend::{Backend, Driver, Options, Purpose, Sessions};

pub(crate) struct ReadOnlyPool<DB: Backend> {
    pub(crate) pool: Pool<DB>,
    connections: Arc<Connections<DB>>,
}

impl<DB: Backend> ReadOnlyPool<DB> {
    pub(crate) fn new(connections: &Arc<Connections<DB>>) -> Self {
        let service = connections.connector.pool.options().clone();
        let source = connections.clone();
        let pool = service
            .min_connections(0)
            .after_connect(move |conn, _| Box::pin(replace(source.clone(), conn)))
            .connect_lazy_with(connect_options(connections));
        Self { pool, connections: connections.clone() }
    }

    /// Takes over a changed password or host. sqlx has no hook that runs before it connects.
    pub(crate) fn update_options(&self) {
        // The function of `direct_with` is the user's code. If it panics, the old options stay.
        if let Ok(options) = catch_unwind(AssertUnwindSafe(|| connect_options(&self.connections))) {
            self.pool.set_connect_options(options);
        }
    }
}

fn connect_options<DB: Backend>(connections: &Connections<DB>) -> Options<DB> {
    connections.connector.options(Purpose::ReadOnly(connections.job_settings()))
}

/// Replaces a new connection by a read-only one that has run the service's `after_connect`.
async fn replace<DB: Backend>(
    connections: Arc<Connections<DB>>,
    conn: &mut DB::Connection,
) -> sqlx::Result<()> {
    let service = connections.connector.pool.options();
    let hooked = Hooked::connect(service, connect_options(&connections)).await?;
    close(std::mem::replace(conn, hooked.detach())).await;
    DB::Protocol::executor(conn).execute(DB::Protocol::MAKE_READ_ONLY).await.map(drop)
}
