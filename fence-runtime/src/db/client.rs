//! Runs fence's SQL on a connection of either version of sqlx.

use futures_util::future::BoxFuture;

/// A connection of sqlx 0.9 or 0.8.
pub trait Client: Send {
    /// Runs statements without parameters, and returns the first row that they select.
    fn run<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, sqlx::Result<TextRow>>;
}

/// The values of a row as the server prints them. It is empty if no row was selected.
pub struct TextRow(pub(super) Vec<Option<String>>);

impl TextRow {
    /// The value at this position, or `None` for NULL.
    pub(super) fn get(&self, index: usize) -> sqlx::Result<Option<&str>> {
        self.0.get(index).map(Option::as_deref).ok_or(sqlx::Error::RowNotFound)
    }
}

/// Implements [`Client`] for a connection of the crate `$sqlx`. `$statement` makes its query from a
/// `&str`, and `$convert` makes an error of sqlx 0.9 from its error.
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
macro_rules! client {
    ($sqlx:ident::$connection:ident, $statement:expr, $convert:expr) => {
        impl Client for $sqlx::$connection {
            fn run<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, sqlx::Result<TextRow>> {
                use $sqlx::{Executor, Row};

                let rows = self.fetch_all($sqlx::raw_sql($statement(sql)));
                Box::pin(async {
                    let rows = rows.await.map_err($convert)?;
                    let Some(row) = rows.first() else { return Ok(TextRow(Vec::new())) };
                    let values = (0..row.len()).map(|index| row.try_get_unchecked(index));
                    values.collect::<Result<_, _>>().map(TextRow).map_err($convert)
                })
            }
        }
    };
}

#[cfg(feature = "mysql")]
client!(sqlx::MySqlConnection, sqlx::AssertSqlSafe, std::convert::identity);
#[cfg(feature = "postgres")]
client!(sqlx::PgConnection, sqlx::AssertSqlSafe, std::convert::identity);
#[cfg(feature = "sqlite")]
client!(sqlx::SqliteConnection, sqlx::AssertSqlSafe, std::convert::identity);
#[cfg(feature = "sqlx08-mysql")]
client!(sqlx08::MySqlConnection, std::convert::identity, super::old_sqlx::to_own_error);
#[cfg(feature = "sqlx08")]
client!(sqlx08::PgConnection, std::convert::identity, super::old_sqlx::to_own_error);
