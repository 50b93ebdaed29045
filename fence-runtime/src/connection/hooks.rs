//! Runs the hooks of the service's pool on a connection of the fence.
//!
//! sqlx does not expose the hooks. Each connection therefore lives in a private pool of one, cloned
//! from the service's [`PoolOptions`].

use std::{
    ops::{Deref, DerefMut},
    time::Duration,
};

use futures_util::FutureExt;
use sqlx::{
    Pool,
    pool::{PoolConnection, PoolOptions},
};
use tokio::task::JoinHandle;

use super::timeout::with_timeout;
use crate::{
    backend::{Backend, Options, hidden_sqlx},
    limits::LONGEST_GRACE_PERIOD,
};

const HELD: &str = "a released connection is acquired before it is used";

/// A connection that has run `after_connect`. Dropping it closes the socket at once.
pub(crate) struct Hooked<DB: Backend> {
    pool: Pool<DB>,
    /// `None` while it is released.
    conn: Option<PoolConnection<DB>>,
    releasing: Option<JoinHandle<()>>,
}

impl<DB: Backend> Hooked<DB> {
    /// Retries as a pool does, until it is dropped.
    pub(crate) async fn connect(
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
        let conn = Some(pool.acquire().boxed().await?);
        Ok(Self { pool, conn, releasing: None })
    }

    /// Runs `after_release` in the background.
    pub(crate) fn release(&mut self, timeout: Duration) {
        if let Some(conn) = self.conn.take() {
            let returned = with_timeout(timeout, hidden_sqlx::return_to_pool(conn));
            self.releasing = Some(tokio::spawn(returned.map(drop).boxed()));
        }
    }

    /// Runs `before_acquire` after a [`release`](Self::release). If that hook rejects the
    /// connection, a new one with `options` replaces it. False: it was closed on release.
    pub(crate) async fn acquire(&mut self, options: Options<DB>) -> Result<bool, sqlx::Error> {
        self.released().await;
        if self.pool.size() == 0 {
            return Ok(false);
        }
        self.pool.set_connect_options(options);
        self.conn = Some(self.pool.acquire().boxed().await?);
        Ok(true)
    }

    /// Whether [`acquire`](Self::acquire) would have to wait for `after_release` and its ping.
    pub(super) fn is_releasing(&self) -> bool {
        self.releasing.as_ref().is_some_and(|task| !task.is_finished())
    }

    /// Waits for `after_release`.
    pub(crate) async fn released(&mut self) {
        if let Some(releasing) = &mut self.releasing {
            let _ = releasing.await;
            self.releasing = None;
        }
    }

    pub(crate) fn detach(mut self) -> DB::Connection {
        self.conn.take().expect(HELD).detach()
    }

    pub(crate) async fn close(mut self) {
        self.released().await;
        if let Some(conn) = self.conn.take().or_else(|| self.pool.try_acquire()) {
            // The connection is gone afterwards, whatever the result.
            let _ = sqlx::Connection::close(conn.detach()).await;
        }
    }
}

impl<DB: Backend> Deref for Hooked<DB> {
    type Target = DB::Connection;

    fn deref(&self) -> &DB::Connection {
        self.conn.as_ref().expect(HELD)
    }
}

impl<DB: Backend> DerefMut for Hooked<DB> {
    fn deref_mut(&mut self) -> &mut DB::Connection {
        self.conn.as_mut().expect(HELD)
    }
}

impl<DB: Backend> Drop for Hooked<DB> {
    fn drop(&mut self) {
        drop(self.conn.take().map(PoolConnection::detach));
        if let Some(releasing) = &self.releasing {
            releasing.abort();
        }
    }
}
