//! The pool of sqlx 0.8. The module of this name in `tests/tests/databases` has that of 0.9.

use fence_runtime::{FenceCtx, Fenced, sqlx as sqlx09};
use fence_tests::{
    jobs::Body,
    owner::Named,
    stepper::{Answer, Done, Refused},
};
use sqlx::{Connection, Database, Executor, Row};
use sqlx09::ConnectOptions;

use super::*;

type Conn<D> = <<D as PoolDb>::Sqlx as Database>::Connection;

/// A test's database, as the service's version of sqlx sees it.
pub(super) trait PoolDb: TestDb {
    type Sqlx: Database;
    /// What a job needs to get its fenced pool.
    type Source: Clone + Send + Sync + 'static;

    fn convert(options: ConnectOptionsOf<Self::Db>) -> <Conn<Self> as Connection>::Options;

    /// The fence's pool has none of the service's settings.
    fn pool_of_fence(
        _: &PoolOf<Self>,
        options: ConnectOptionsOf<Self::Db>,
    ) -> sqlx09::Pool<Self::Db> {
        sqlx09::Pool::connect_lazy_with(options)
    }

    fn source(service: &PoolOf<Self>) -> Self::Source;

    fn fenced_pool<'c>(
        ctx: &'c FenceCtx<Self::Db, Named>,
        source: &'c Self::Source,
    ) -> Body<'c, PoolOf<Self>, Error>;

    /// As [`TestDb::run`], on a connection of the pool. It reads only the first column.
    fn send(conn: &mut Conn<Self>, sql: &str) -> impl Future<Output = Answer> + Send;
}

macro_rules! pool_db {
    ($db:ty, $sqlx:ty) => {
        impl PoolDb for $db {
            type Sqlx = $sqlx;
            type Source = Fenced<Pool<$sqlx>>;

            fn convert(options: ConnectOptionsOf<Self::Db>) -> <Conn<Self> as Connection>::Options {
                // `to_url_lossy` does not escape the name, and those of the tests have a colon.
                let user = options.get_username().replace(':', "%3A");
                options.username(&user).to_url_lossy().as_str().parse().unwrap()
            }

            fn source(service: &PoolOf<Self>) -> Self::Source {
                Fenced::new(service.clone())
            }

            fn fenced_pool<'c>(
                ctx: &'c FenceCtx<Self::Db, Named>,
                source: &'c Self::Source,
            ) -> Body<'c, PoolOf<Self>, Error> {
                Box::pin(ctx.fenced_pool_from(source))
            }

            async fn send(conn: &mut Conn<Self>, sql: &str) -> Answer {
                let rows = conn.fetch_all(sql).await.map_err(refused)?;
                let values = rows.iter().map(|row| vec![row.get_unchecked(0)]).collect();
                Ok(Done { values, ..Done::default() })
            }
        }
    };
}

pool_db!(PostgresDb, sqlx::Postgres);
pool_db!(InnoDb, sqlx::MySql);

fn refused(error: sqlx::Error) -> Refused {
    let code = error.as_database_error().and_then(|it| it.code()).unwrap_or_default();
    Refused { code: code.into_owned(), message: error.to_string() }
}
