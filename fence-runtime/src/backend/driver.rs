//! What fence needs from a database's sqlx driver.

use sqlx::{Database, Executor, encode::IsNull, error::BoxDynError};

use super::{Backend, Client, statement::Dialect};
use crate::model::lease::FenceToken;

/// A connection of a protocol's database.
pub(crate) type Conn<P> = <<P as Driver>::Db as Database>::Connection;

/// What is the same on every connection of a database.
pub trait Driver: Sized + Send + Sync + 'static {
    /// The database, to sqlx.
    type Db: Database;
    /// The database in messages.
    const NAME: &'static str;
    /// How its statements are read.
    const DIALECT: Dialect;
    /// The quotes around a schema's name.
    const QUOTE: char;
    /// One connection at a time writes. While a fenced transaction is open, no other connection can
    /// take over or renew, so that its guard renews the lease itself.
    const ONE_WRITER: bool;

    /// What is kept on this side of a connection, for as long as the connection lives.
    type Session: Default + Send + 'static;

    /// The connection as an executor, without a where clause at the caller.
    fn executor(conn: &mut Conn<Self>) -> impl Executor<'_, Database = Self::Db>;
    /// The connection, for code that also works with sqlx 0.8.
    fn client(conn: &mut Conn<Self>) -> &mut dyn Client;
    /// How many rows a statement changed.
    fn rows_affected(result: &<Self::Db as Database>::QueryResult) -> u64;
    /// The key that this statement generated. SQLite's rowid does not qualify: it may be left over
    /// from an earlier statement.
    fn last_insert_id(_result: &<Self::Db as Database>::QueryResult) -> Option<u64> {
        None
    }
    /// Reads an integer column.
    fn int(row: &<Self::Db as Database>::Row, column: &str) -> sqlx::Result<Option<i64>>;
    /// Reads a text column.
    fn bytes<'r>(
        row: &'r <Self::Db as Database>::Row,
        column: &str,
    ) -> sqlx::Result<Option<&'r [u8]>>;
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
    ($db:ty, $row:ty, $text:ty) => {
        type Db = $db;

        fn executor(
            conn: &mut <$db as sqlx::Database>::Connection,
        ) -> impl sqlx::Executor<'_, Database = $db> {
            conn
        }

        fn client(
            conn: &mut <$db as sqlx::Database>::Connection,
        ) -> &mut dyn $crate::backend::Client {
            conn
        }

        fn rows_affected(result: &<$db as sqlx::Database>::QueryResult) -> u64 {
            result.rows_affected()
        }

        fn int(row: &$row, column: &str) -> sqlx::Result<Option<i64>> {
            sqlx::Row::try_get_unchecked(row, column)
        }

        fn bytes<'r>(row: &'r $row, column: &str) -> sqlx::Result<Option<&'r [u8]>> {
            Ok(sqlx::Row::try_get_unchecked::<Option<&$text>, _>(row, column)?.map(AsRef::as_ref))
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
        DB::Protocol::number_type()
    }

    fn compatible(ty: &DB::TypeInfo) -> bool {
        DB::Protocol::is_number(ty)
    }
}

impl<'q, DB: Backend> sqlx::Encode<'q, DB> for FenceToken {
    fn encode_by_ref(&self, buffer: &mut DB::ArgumentBuffer) -> Result<IsNull, BoxDynError> {
        DB::Protocol::encode_number(self.get(), buffer)
    }
}
