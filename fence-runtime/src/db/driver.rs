//! What fence needs from the types of a database's sqlx driver, where a user's pool, query or
//! executor has them.

use sqlx::{Database, Executor, encode::IsNull, error::BoxDynError};

use super::{Backend, Conn, Dialect, Row, SessionState, statement::Syntax};
use crate::base::model::lease::FenceToken;

/// The driver's own type of connection.
pub(crate) type TypedConn<P> = <<P as Driver>::Db as Database>::Connection;

/// Converts between a driver's types and those that fence uses for every database.
pub trait Driver: Sized + Send + Sync + 'static {
    /// The database, to sqlx.
    type Db: Database;
    /// What fence keeps beside each of its connections.
    type Session: SessionState;

    /// The database's SQL and errors.
    const DIALECT: Dialect;
    /// How its statements are read. A constant, so that a job's crate compiles only what applies.
    const SYNTAX: Syntax;

    /// The connection as an executor, without a where clause at the caller.
    fn executor(conn: &mut TypedConn<Self>) -> impl Executor<'_, Database = Self::Db>;
    /// The connection without its type.
    fn conn(conn: &mut TypedConn<Self>) -> &mut Conn;
    /// The same for a connection that is owned.
    fn boxed(conn: TypedConn<Self>) -> Box<Conn>;
    /// The row without its type.
    fn row(row: <Self::Db as Database>::Row) -> Row;
    /// How many rows a statement changed.
    fn rows_affected(result: &<Self::Db as Database>::QueryResult) -> u64;
    /// The key that this statement generated. SQLite's rowid does not qualify: it may be left over
    /// from an earlier statement.
    fn last_insert_id(_result: &<Self::Db as Database>::QueryResult) -> Option<u64> {
        None
    }
    /// The type of a 64-bit integer.
    fn number_type() -> <Self::Db as Database>::TypeInfo;
    /// Does a column or parameter of this type take a 64-bit integer?
    fn is_number(ty: &<Self::Db as Database>::TypeInfo) -> bool;
    /// Binds a 64-bit integer.
    fn encode_number(
        number: i64,
        buffer: &mut <Self::Db as Database>::ArgumentBuffer,
    ) -> Result<IsNull, BoxDynError>;
}

/// The functions of [`Driver`] that only name sqlx's own. A generic function cannot call those
/// without bounds that each of its callers would have to repeat.
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
macro_rules! driver {
    ($db:ty) => {
        type Db = $db;

        const DIALECT: $crate::db::Dialect = &Self;

        fn executor(
            conn: &mut <$db as sqlx::Database>::Connection,
        ) -> impl sqlx::Executor<'_, Database = $db> {
            conn
        }

        fn conn(conn: &mut <$db as sqlx::Database>::Connection) -> &mut $crate::db::Conn {
            conn
        }

        fn boxed(conn: <$db as sqlx::Database>::Connection) -> Box<$crate::db::Conn> {
            Box::new(conn)
        }

        fn row(row: <$db as sqlx::Database>::Row) -> $crate::db::Row {
            $crate::db::Row(Box::new(row))
        }

        fn rows_affected(result: &<$db as sqlx::Database>::QueryResult) -> u64 {
            result.rows_affected()
        }

        fn number_type() -> <$db as sqlx::Database>::TypeInfo {
            <i64 as sqlx::Type<$db>>::type_info()
        }

        fn is_number(ty: &<$db as sqlx::Database>::TypeInfo) -> bool {
            <i64 as sqlx::Type<$db>>::compatible(ty)
        }

        fn encode_number(
            number: i64,
            buffer: &mut <$db as sqlx::Database>::ArgumentBuffer,
        ) -> Result<sqlx::encode::IsNull, sqlx::error::BoxDynError> {
            sqlx::Encode::<$db>::encode(number, buffer)
        }
    };
}
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(super) use driver;

// Through the driver and not `where i64: …`, which every generic function that binds a token would
// have to repeat.
impl<DB: Backend> sqlx::Type<DB> for FenceToken {
    fn type_info() -> DB::TypeInfo {
        DB::FenceAdapter::number_type()
    }

    fn compatible(ty: &DB::TypeInfo) -> bool {
        DB::FenceAdapter::is_number(ty)
    }
}

impl<'q, DB: Backend> sqlx::Encode<'q, DB> for FenceToken {
    fn encode_by_ref(&self, buffer: &mut DB::ArgumentBuffer) -> Result<IsNull, BoxDynError> {
        DB::FenceAdapter::encode_number(self.get(), buffer)
    }
}
