//! The fenced pool for sqlx 0.9, which is made from the fence's own pool.

use std::{marker::PhantomData, sync::Arc};

use futures_util::FutureExt;
use sqlx::{self, Pool, pool::PoolOptions};

use self::login::Source;
use super::slot::{PoolSlot, SourceId, get_or_open};
use crate::{
    base::error::Error,
    db::{Backend, Client, Connecting, Driver, Options, Purpose, hidden_sqlx},
    lease::state::{active_run::Run, shared::FenceState},
};

#[path = "login.rs"]
mod login;
#[path = "pool.rs"]
mod pool;

/// See [`FenceCtx::fenced_pool`](crate::FenceCtx::fenced_pool).
pub(crate) async fn get<DB: Backend>(
    shared: &Arc<FenceState>,
    run: &Arc<Run>,
    slot: &PoolSlot,
) -> Result<Pool<DB>, Error> {
    let open =
        |sessions| pool::open(FencesPool::<DB>(shared.clone(), PhantomData), sessions).boxed();
    get_or_open(shared, run, slot, SourceId::Fence, open).await
}

/// The pool from which the fence was built.
struct FencesPool<DB>(Arc<FenceState>, PhantomData<fn() -> DB>);

impl<DB> Clone for FencesPool<DB> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<DB: Backend> Source for FencesPool<DB> {
    type Db = DB;
    const REPLACE: &'static str = "Build the fence from";

    fn pool_options(&self) -> &PoolOptions<DB> {
        self.0.pool.typed::<DB>().pool.options()
    }

    fn connect_options(&self) -> Options<DB> {
        self.0.pool.typed::<DB>().options(Purpose::FencedPool)
    }

    fn with_database(options: Options<DB>, name: &str) -> Options<DB> {
        DB::FenceAdapter::with_database(options, name)
    }

    fn client(conn: &mut DB::Connection) -> &mut dyn Client {
        DB::FenceAdapter::conn(conn)
    }
}

// fence's own errors come from this version of sqlx, so the pool has nothing to convert.
fn to_own_error(error: sqlx::Error) -> sqlx::Error {
    error
}

fn from_own_error(error: sqlx::Error) -> sqlx::Error {
    error
}
