//! Literals, the clock and unprepared queries on SQLite.

use sqlx::{Row, SqliteConnection, sqlite::SqliteRow};

use super::{super::Portable, Lite, NOW, short, text};

impl Portable for Lite {
    const NOW: &'static str = NOW;

    fn key(value: &str) -> String {
        text(value)
    }

    async fn read(
        conn: &mut SqliteConnection,
        select: &str,
    ) -> Result<Vec<SqliteRow>, sqlx::Error> {
        short(conn, &[select.to_owned()]).await
    }

    async fn write(
        conn: &mut SqliteConnection,
        statements: &[String],
    ) -> Result<Vec<SqliteRow>, sqlx::Error> {
        short(conn, statements).await
    }

    fn int(row: &SqliteRow, column: &str) -> Result<Option<i64>, sqlx::Error> {
        row.try_get_unchecked(column)
    }

    fn string(row: &SqliteRow, column: &str) -> Result<Option<String>, sqlx::Error> {
        row.try_get_unchecked(column)
    }
}
