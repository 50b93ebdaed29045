//! Opens a session for a run's pool, as the service's pool would.
//!
//! Like `pool.rs`, this file is compiled once for each version of sqlx.

use std::{
    future::pending,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use futures_util::FutureExt;

use super::{
    from_own_error, hidden_sqlx,
    sqlx::{self, Connection, Database, Pool, pool::PoolOptions},
};
use crate::{
    base::limits::{DISCONNECT_TIMEOUT, LONGEST_GRACE_PERIOD},
    db::{Client, connection::timeout::with_timeout},
    lease::fenced_pool::session::Sessions,
};

/// How long a session's first login may keep its place on the server while the second one waits.
const SECOND_LOGIN_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type Conn<S> = <<S as Source>::Db as Database>::Connection;
pub(super) type Options<S> = <Conn<S> as Connection>::Options;

/// The pool of the service from which a run's pool is made.
pub(super) trait Source: Clone + Send + Sync + 'static {
    type Db: Database;
    /// How the user replaces this pool, in an error that continues with "a pool without …".
    const REPLACE: &'static str;

    /// Its hooks, size and timeouts.
    fn pool_options(&self) -> &PoolOptions<Self::Db>;

    /// Its connect options at this moment.
    fn connect_options(&self) -> Options<Self>;

    /// The same options for the database `name`.
    fn with_database(options: Options<Self>, name: &str) -> Options<Self>;

    fn client(conn: &mut Conn<Self>) -> &mut dyn Client;
}

/// Holds the permits for a pool of `size` connections. Pools of `#[sqlx::test]` share those of
/// another parent, and this leaves them to the tests.
pub(super) fn parent<S: Source>(size: u32, options: &Options<S>) -> Pool<S::Db> {
    let parent = PoolOptions::new().max_connections(size).idle_timeout(None).max_lifetime(None);
    parent.connect_lazy_with(options.clone())
}

/// The service's hooks and timeouts, for a pool of the size of `parent`.
pub(super) fn resized<S: Source>(source: &S, parent: Pool<S::Db>) -> PoolOptions<S::Db> {
    let size = parent.options().get_max_connections();
    let service = hidden_sqlx::with_parent(source.pool_options().clone(), parent);
    service.min_connections(0).max_connections(size)
}

/// Opens a connection that has run the service's `after_connect`. sqlx does not expose that hook,
/// so the connection comes from a private pool, which retries until this future is dropped.
pub(super) async fn connect<S: Source>(source: &S) -> sqlx::Result<Conn<S>> {
    let options = source.connect_options();
    let private = resized(source, parent::<S>(1, &options)).idle_timeout(None).max_lifetime(None);
    let private = private.acquire_timeout(LONGEST_GRACE_PERIOD).connect_lazy_with(options);
    Ok(private.acquire().boxed().await?.detach())
}

/// The pool's `after_connect` hook. sqlx cannot chain hooks, so this replaces the new connection by
/// one that has run the service's. After an error, sqlx closes the connection.
pub(super) async fn open_session<S: Source>(
    source: S,
    sessions: Arc<Sessions>,
    conn: &mut Conn<S>,
) -> sqlx::Result<()> {
    // A pool whose handle the run has given up does not notice the close while it connects.
    if sessions.is_closed.load(SeqCst) {
        return Err(sqlx::Error::PoolClosed);
    }
    // On a full server, pools would deadlock if each kept its first login while it waits for the
    // second. The hook only borrows the connection, so the server has to close it.
    let free_first_login = async {
        sessions.shared.keeper.timer().sleep(SECOND_LOGIN_TIMEOUT).await;
        // The end of the session can be reported as an error.
        let _ = S::client(conn).run(sessions.sql.end_own).await;
        pending().await
    };
    let hooked = tokio::select! {
        hooked = connect(&source) => hooked?,
        never = free_first_login => never,
    };
    close(std::mem::replace(conn, hooked)).await;
    sessions.attach(S::client(conn)).await.map_err(from_own_error)
}

/// Closes a connection so that the server does not count it as aborted.
pub(super) async fn close(conn: impl Connection) {
    // The connection is gone afterwards, whatever the result.
    let _ = with_timeout(DISCONNECT_TIMEOUT, conn.close()).await;
}
