//! The building blocks of SQL that is written once for all databases.

use std::future::Future;

use sqlx::Database;

use super::{Conn, Driver};

/// A row of a protocol's database.
pub(crate) type RowOf<P> = <<P as Driver>::Db as Database>::Row;

/// Literals, the clock, and unprepared queries. After an error the connection must be closed.
pub trait Portable: Driver {
    /// The live clock, in microseconds since 1970.
    const NOW: &'static str;

    /// A literal for a name or a key. It compares as bytes.
    fn key(value: &str) -> String;
    /// A literal for free text, which may lose characters that the database cannot store.
    fn note(value: &str) -> String {
        Self::key(value)
    }
    /// A time column of the lease or completion table, in microseconds since 1970.
    fn micros(column: &str) -> String {
        column.to_owned()
    }
    /// Runs one SELECT. It needs no write access.
    fn read(
        conn: &mut Conn<Self>,
        select: &str,
    ) -> impl Future<Output = Result<Vec<RowOf<Self>>, sqlx::Error>> + Send;
    /// Runs statements as one transaction at READ COMMITTED, and returns all their rows.
    fn write(
        conn: &mut Conn<Self>,
        statements: &[String],
    ) -> impl Future<Output = Result<Vec<RowOf<Self>>, sqlx::Error>> + Send;
    /// Reads an integer column. Name it with `AS`: SQLite's pragmas change other names.
    fn int(row: &RowOf<Self>, column: &str) -> Result<Option<i64>, sqlx::Error>;
    /// Reads a text column.
    fn string(row: &RowOf<Self>, column: &str) -> Result<Option<String>, sqlx::Error>;
}
