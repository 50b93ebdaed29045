//! A connection to any of the databases.

use std::any::Any;

use futures_util::{TryStreamExt, future::BoxFuture, stream::BoxStream};

use super::{Client, Dialect, Driver, Row, driver::TypedConn};

/// A connection of sqlx 0.9 without its type.
pub(crate) type Conn = dyn Store;

/// What fence does with a connection, whichever database it leads to.
pub trait Store: Client + Any + Sync {
    /// The SQL and the errors of that database.
    fn dialect(&self) -> Dialect;
    /// Sends text as it is, without a transaction.
    fn rows<'a>(&'a mut self, sql: &'a str) -> BoxStream<'a, sqlx::Result<Row>>;
    /// Checks that the server responds.
    fn ping(&mut self) -> BoxFuture<'_, sqlx::Result<()>>;
    /// See [`hidden_sqlx::flush`](super::hidden_sqlx::flush).
    fn flush(&mut self) -> BoxFuture<'_, sqlx::Result<()>>;
    /// See [`hidden_sqlx::start_rollback`](super::hidden_sqlx::start_rollback).
    fn start_rollback(&mut self);
    /// See [`check_depth`](super::session::check_depth).
    fn check_depth(&mut self) -> BoxFuture<'_, sqlx::Result<()>>;
    /// Reads and writes the records of migrations, in sqlx's format.
    #[cfg(feature = "migrate")]
    fn migrator(&mut self) -> &mut (dyn sqlx::migrate::Migrate + Send);
    /// Ends the session in an orderly way.
    fn close(self: Box<Self>) -> BoxFuture<'static, sqlx::Result<()>>;
}

impl Conn {
    /// Runs statements, and ignores their rows.
    pub(crate) async fn execute(&mut self, sql: &str) -> sqlx::Result<()> {
        fetch(self, sql).await.map(drop)
    }

    /// The driver's own connection, for a job's executor or for a dialect.
    pub(crate) fn typed<P: Driver>(&mut self) -> &mut TypedConn<P> {
        (self as &mut dyn Any).downcast_mut().expect(ONE_DATABASE)
    }
}

/// Why a downcast cannot fail: a fence's type, dialect and connections all come from one pool.
pub(crate) const ONE_DATABASE: &str = "a fence has one type of database";

/// Sends text as it is, without a transaction.
pub(crate) fn fetch<'a>(conn: &'a mut Conn, sql: &'a str) -> BoxFuture<'a, sqlx::Result<Vec<Row>>> {
    Box::pin(conn.rows(sql).try_collect())
}

/// Implements [`Store`] for a driver's connection, and [`Cells`](super::response::Cells) for its
/// row, which holds text as `$text`.
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
macro_rules! store {
    ($driver:ty, $conn:ty, $row:ty, $text:ty) => {
        // The block limits the scope of the imports.
        const _: () = {
            use futures_util::{TryStreamExt, future::BoxFuture, stream::BoxStream};
            use sqlx::{AssertSqlSafe, Column, Connection, Executor, Row as _};
            use $crate::db::{
                Dialect, Driver, Row, conn::Store, hidden_sqlx, response::Cells,
                session::check_depth,
            };

            impl Store for $conn {
                fn dialect(&self) -> Dialect {
                    <$driver>::DIALECT
                }

                fn rows<'a>(&'a mut self, sql: &'a str) -> BoxStream<'a, sqlx::Result<Row>> {
                    Box::pin(self.fetch(sqlx::raw_sql(AssertSqlSafe(sql))).map_ok(<$driver>::row))
                }

                fn ping(&mut self) -> BoxFuture<'_, sqlx::Result<()>> {
                    Box::pin(Connection::ping(self))
                }

                fn flush(&mut self) -> BoxFuture<'_, sqlx::Result<()>> {
                    Box::pin(hidden_sqlx::flush(self))
                }

                fn start_rollback(&mut self) {
                    hidden_sqlx::start_rollback(self);
                }

                fn check_depth(&mut self) -> BoxFuture<'_, sqlx::Result<()>> {
                    Box::pin(check_depth(self))
                }

                #[cfg(feature = "migrate")]
                fn migrator(&mut self) -> &mut (dyn sqlx::migrate::Migrate + Send) {
                    self
                }

                fn close(self: Box<Self>) -> BoxFuture<'static, sqlx::Result<()>> {
                    Box::pin(Connection::close(*self))
                }
            }

            impl Cells for $row {
                fn has(&self, column: &str) -> bool {
                    self.columns().iter().any(|it| it.name() == column)
                }

                fn int(&self, column: &str) -> sqlx::Result<Option<i64>> {
                    self.try_get_unchecked(column)
                }

                fn bytes(&self, column: &str) -> sqlx::Result<Option<&[u8]>> {
                    Ok(self.try_get_unchecked::<Option<&$text>, _>(column)?.map(AsRef::as_ref))
                }
            }
        };
    };
}
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(super) use store;
