//! Runs the hooks of the service's pool on a connection of the fence.
//!
//! sqlx does not expose the hooks. Each connection therefore lives in a private pool of one, cloned
//! from the service's [`PoolOptions`].

use std::time::Duration;

use async_trait::async_trait;
use futures_util::{FutureExt, future::BoxFuture};
use sqlx::{
    Pool,
    pool::{PoolConnection, PoolOptions},
};
use tokio::task::JoinHandle;

use super::{service_pool::ServicePool, timeout::with_timeout};
use crate::{
    base::limits::LONGEST_GRACE_PERIOD,
    db::{Backend, Conn, Driver, Options, Purpose, hidden_sqlx},
};

const HELD: &str = "a released connection is acquired before it is used";

/// A connection that has run `after_connect`. Dropping it closes the socket at once.
#[async_trait]
pub(crate) trait Hooked: Send + Sync {
    fn conn(&mut self) -> &mut Conn;
    /// Runs `after_release` in the background, after the SQL of
    /// [`suspend_session`](crate::db::Sessions::suspend_session) if there is any.
    fn release(&mut self, suspend: Option<String>, timeout: Duration);
    /// Runs `before_acquire` after a [`release`](Self::release). If that hook rejects the
    /// connection, a new one for this `purpose` replaces it. False: it was closed on release.
    fn acquire(
        &mut self,
        service: &dyn ServicePool,
        purpose: Purpose,
    ) -> BoxFuture<'_, Result<bool, sqlx::Error>>;
    /// Whether [`acquire`](Self::acquire) would have to wait for `after_release` and its ping.
    fn is_releasing(&self) -> bool;
    /// Waits for `after_release`.
    async fn released(&mut self);
    fn detach(self: Box<Self>) -> Box<Conn>;
    async fn close(self: Box<Self>);
}

pub(super) struct PoolOfOne<DB: Backend> {
    pool: Pool<DB>,
    conn: Lent<DB>,
    releasing: Option<JoinHandle<()>>,
}

/// `None` while it is released. Dropping it closes it, and runs no hook.
struct Lent<DB: Backend>(Option<PoolConnection<DB>>);

impl<DB: Backend> Drop for Lent<DB> {
    fn drop(&mut self) {
        drop(self.0.take().map(PoolConnection::detach));
    }
}

async fn release<DB: Backend>(mut lent: Lent<DB>, suspend: Option<String>) -> sqlx::Result<()> {
    if let Some(sql) = suspend {
        let conn: &mut DB::Connection = lent.0.as_mut().expect(HELD);
        DB::FenceAdapter::conn(conn).execute(&sql).await?;
        hidden_sqlx::commit(conn).boxed().await?;
    }
    hidden_sqlx::return_to_pool(lent.0.take().expect(HELD)).await;
    Ok(())
}

impl<DB: Backend> PoolOfOne<DB> {
    /// Retries as a pool does, until it is dropped.
    pub(super) async fn connect(
        hooks: &PoolOptions<DB>,
        options: Options<DB>,
    ) -> Result<Self, sqlx::Error> {
        let of_one = |pool: PoolOptions<DB>| {
            pool.min_connections(0)
                .max_connections(1)
                .idle_timeout(None)
                .max_lifetime(None)
                .acquire_timeout(LONGEST_GRACE_PERIOD)
                .test_before_acquire(false)
                .connect_lazy_with(options.clone())
        };
        // Pools of `#[sqlx::test]` share the permits of a parent pool. Leave those to the tests.
        let pool = of_one(hidden_sqlx::with_parent(hooks.clone(), of_one(PoolOptions::new())));
        let conn = Lent(Some(pool.acquire().boxed().await?));
        Ok(Self { pool, conn, releasing: None })
    }

    pub(super) fn into_inner(mut self) -> DB::Connection {
        self.conn.0.take().expect(HELD).detach()
    }
}

#[async_trait]
impl<DB: Backend> Hooked for PoolOfOne<DB> {
    fn conn(&mut self) -> &mut Conn {
        DB::FenceAdapter::conn(self.conn.0.as_mut().expect(HELD))
    }

    fn release(&mut self, suspend: Option<String>, timeout: Duration) {
        if let Some(conn) = self.conn.0.take() {
            let released = with_timeout(timeout, release(Lent(Some(conn)), suspend));
            self.releasing = Some(tokio::spawn(released.map(drop).boxed()));
        }
    }

    fn acquire(
        &mut self,
        service: &dyn ServicePool,
        purpose: Purpose,
    ) -> BoxFuture<'_, Result<bool, sqlx::Error>> {
        // This may call the user's code, and the future may be polled in another runtime's context.
        let options = service.typed::<DB>().options(purpose);
        Box::pin(async move {
            self.released().await;
            if self.pool.size() == 0 {
                return Ok(false);
            }
            self.pool.set_connect_options(options);
            self.conn.0 = Some(self.pool.acquire().boxed().await?);
            Ok(true)
        })
    }

    fn is_releasing(&self) -> bool {
        self.releasing.as_ref().is_some_and(|task| !task.is_finished())
    }

    async fn released(&mut self) {
        if let Some(releasing) = &mut self.releasing {
            let _ = releasing.await;
            self.releasing = None;
        }
    }

    fn detach(self: Box<Self>) -> Box<Conn> {
        DB::FenceAdapter::boxed(self.into_inner())
    }

    async fn close(mut self: Box<Self>) {
        self.released().await;
        if let Some(conn) = self.conn.0.take().or_else(|| self.pool.try_acquire()) {
            // The connection is gone afterwards, whatever the result.
            let _ = sqlx::Connection::close(conn.detach()).await;
        }
    }
}

impl<DB: Backend> Drop for PoolOfOne<DB> {
    fn drop(&mut self) {
        if let Some(releasing) = &self.releasing {
            releasing.abort();
        }
    }
}
