//! The fenced pool for sqlx 0.8, which is made from a sealed pool of the service.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use futures_util::future::{BoxFuture, FutureExt};
use sqlx08::{self as sqlx, Pool, pool::PoolOptions};

use self::login::{Conn, Options, Source};
use super::slot::{PoolSlot, SourceId, get_or_open};
use crate::{
    base::error::Error,
    db::{
        Backend, Client,
        hidden_sqlx::v08 as hidden_sqlx,
        old_sqlx::{OldDatabase, from_own_error, to_own_error},
    },
    lease::{
        sealed::Fenced,
        state::{active_run::Run, shared::FenceState},
    },
};

#[allow(clippy::duplicate_mod, reason = "both versions of sqlx get the same pool")]
#[path = "login.rs"]
mod login;
#[allow(clippy::duplicate_mod, reason = "both versions of sqlx get the same pool")]
#[path = "pool.rs"]
mod pool;
mod probe;

/// A pool of sqlx 0.8 for the database `DB`. Other crates cannot name this trait.
#[diagnostic::on_unimplemented(
    message = "`ctx.fenced_pool_from` needs a pool of sqlx 0.8 for this job's database, found \
               `{Self}`",
    note = "enable the feature `sqlx08` of `fence-runtime` for PostgreSQL, or `sqlx08-mysql` for \
            MySQL and MariaDB",
    note = "for another driver, see `fence_runtime::manual::other_drivers`"
)]
pub trait Sqlx08Pool<DB: Backend>: Sized {
    /// Its implementations are not generic, so this crate compiles the pool and a user's does not.
    #[doc(hidden)]
    fn get<'a>(run: RunParts<'a>, db: &'a Fenced<Self>) -> BoxFuture<'a, Result<Self, Error>>;
}

/// The parts of a job's context that its pools need.
pub struct RunParts<'a> {
    pub(crate) shared: &'a Arc<FenceState>,
    pub(crate) run: &'a Arc<Run>,
    pub(crate) slot: &'a PoolSlot,
}

macro_rules! sqlx08_pool {
    ($feature:literal, $database:ident) => {
        #[cfg(feature = $feature)]
        impl Sqlx08Pool<::sqlx::$database> for Pool<sqlx08::$database> {
            #[inline(never)]
            fn get<'a>(
                run: RunParts<'a>,
                db: &'a Fenced<Self>,
            ) -> BoxFuture<'a, Result<Self, Error>> {
                get(run, db).boxed()
            }
        }
    };
}

sqlx08_pool!("sqlx08", Postgres);
sqlx08_pool!("sqlx08-mysql", MySql);

/// See [`FenceCtx::fenced_pool_from`](crate::FenceCtx::fenced_pool_from).
async fn get<D: OldDatabase>(
    RunParts { shared, run, slot }: RunParts<'_>,
    db: &Fenced<Pool<D>>,
) -> Result<Pool<D>, Error> {
    let open = |sessions| {
        let db = db.clone();
        let opening = async move {
            // Runs that start together each probe, so that none waits for another that is stalled.
            if !db.source.is_probed.load(Relaxed) {
                probe::check(&db, &sessions).boxed().await?;
                db.source.is_probed.store(true, Relaxed);
            }
            pool::open(db, sessions).await
        };
        opening.boxed()
    };
    get_or_open(shared, run, slot, SourceId::Sealed(db.source.id), open).await
}

impl<D: OldDatabase> Source for Fenced<Pool<D>> {
    type Db = D;
    const REPLACE: &'static str = "Give `Fenced::new`";

    fn pool_options(&self) -> &PoolOptions<D> {
        self.pool.options()
    }

    fn connect_options(&self) -> Options<Self> {
        (*self.pool.connect_options()).clone()
    }

    fn with_database(options: Options<Self>, name: &str) -> Options<Self> {
        D::with_database(options, name)
    }

    fn client(conn: &mut Conn<Self>) -> &mut dyn Client {
        conn
    }
}
