//! A copy of the service's pool whose sessions cannot write.
//!
//! Only its `after_connect` hook differs. sqlx can neither chain hooks nor return them, so that
//! hook replaces each new connection by one that has run the service's hook.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use sqlx::Pool;

use super::{connector::close, hooks::PoolOfOne, pool::Connections};
use crate::db::{Backend, Driver, ONE_DATABASE, Options, Purpose};

/// What a fence does with its read-only pool.
pub(crate) trait ReadOnlyPool: Any + Send + Sync {
    /// Takes over a changed password or host. sqlx has no hook that runs before it connects.
    fn update_options(&self);
    fn close(&self) -> BoxFuture<'_, ()>;
}

impl dyn ReadOnlyPool {
    pub(crate) fn typed<DB: Backend>(&self) -> &Pool<DB> {
        &(self as &dyn Any).downcast_ref::<TypedReadOnly<DB>>().expect(ONE_DATABASE).pool
    }
}

pub(crate) struct TypedReadOnly<DB: Backend> {
    pool: Pool<DB>,
    connections: Arc<Connections>,
}

impl<DB: Backend> TypedReadOnly<DB> {
    pub(crate) fn new(connections: &Arc<Connections>) -> Self {
        let service = connections.connector.pool.typed::<DB>().pool.options().clone();
        let source = connections.clone();
        let pool = service
            .min_connections(0)
            .after_connect(move |conn, _| Box::pin(replace::<DB>(source.clone(), conn)))
            .connect_lazy_with(connect_options::<DB>(connections));
        Self { pool, connections: connections.clone() }
    }
}

impl<DB: Backend> ReadOnlyPool for TypedReadOnly<DB> {
    fn update_options(&self) {
        // The function of `direct_with` is the user's code. If it panics, the old options stay.
        if let Ok(options) =
            catch_unwind(AssertUnwindSafe(|| connect_options::<DB>(&self.connections)))
        {
            self.pool.set_connect_options(options);
        }
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.pool.close())
    }
}

fn connect_options<DB: Backend>(connections: &Connections) -> Options<DB> {
    connections.connector.pool.typed::<DB>().options(Purpose::ReadOnly(connections.job_settings()))
}

/// Replaces a new connection by a read-only one that has run the service's `after_connect`.
async fn replace<DB: Backend>(
    connections: Arc<Connections>,
    conn: &mut DB::Connection,
) -> sqlx::Result<()> {
    let service = connections.connector.pool.typed::<DB>().pool.options();
    let hooked = PoolOfOne::connect(service, connect_options::<DB>(&connections)).await?;
    close(DB::FenceAdapter::boxed(std::mem::replace(conn, hooked.into_inner()))).await;
    DB::FenceAdapter::conn(conn).execute(connections.dialect().make_read_only()).await
}
