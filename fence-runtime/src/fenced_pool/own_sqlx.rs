//! The fenced pool for sqlx 0.9, which is made from the fence's own pool.

use std::sync::Arc;

use futures_util::FutureExt;
use sqlx::{self, Pool, pool::PoolOptions};

use self::login::Source;
use super::slot::{PoolSlot, SourceId, get_or_open};
use crate::{
    backend::{Backend, Client, Driver, Options, Purpose, hidden_sqlx, markers::Markers},
    error::Error,
    state::{active_run::Run, shared::Shared},
};

#[path = "login.rs"]
mod login;
#[path = "pool.rs"]
mod pool;

/// See [`FenceCtx::fenced_pool`](crate::FenceCtx::fenced_pool).
pub(crate) async fn get<DB: Backend>(
    shared: &Arc<Shared<DB>>,
    run: &Arc<Run>,
    slot: &PoolSlot<DB>,
) -> Result<Pool<DB>, Error> {
    let open = |sessions| pool::open(shared.clone(), sessions).boxed();
    get_or_open(shared, run, slot, SourceId::Fence, open).await
}

impl<DB: Backend> Source for Arc<Shared<DB>> {
    type Db = DB;
    const REPLACE: &'static str = "Build the fence from";

    fn pool_options(&self) -> &PoolOptions<DB> {
        self.pool.options()
    }

    fn connect_options(&self) -> Options<DB> {
        self.connections.connector.options(Purpose::FencedPool)
    }

    fn with_database(options: Options<DB>, name: &str) -> Options<DB> {
        DB::Protocol::with_database(options, name)
    }

    fn client(conn: &mut DB::Connection) -> &mut dyn Client {
        DB::Protocol::client(conn)
    }
}

// fence's own errors come from this version of sqlx, so the pool has nothing to convert.
fn to_own_error(error: sqlx::Error) -> sqlx::Error {
    error
}

fn from_own_error(error: sqlx::Error) -> sqlx::Error {
    error
}
