//! Literals, the clock and unprepared queries on MySQL and MariaDB.

use sqlx::{AssertSqlSafe, Executor, MySqlConnection, Row, mysql::MySqlRow};

use super::{super::Portable, My, NOW, bytes, short};

impl Portable for My {
    const NOW: &'static str = NOW;

    fn key(value: &str) -> String {
        bytes(value)
    }

    async fn read(conn: &mut MySqlConnection, select: &str) -> Result<Vec<MySqlRow>, sqlx::Error> {
        // The session may have autocommit off, and a level at which reads take locks.
        let sql = format!("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; {select}; ROLLBACK");
        conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await
    }

    async fn write(
        conn: &mut MySqlConnection,
        statements: &[String],
    ) -> Result<Vec<MySqlRow>, sqlx::Error> {
        short(conn, &statements.join("; ")).await
    }

    fn int(row: &MySqlRow, column: &str) -> Result<Option<i64>, sqlx::Error> {
        row.try_get_unchecked(column)
    }

    fn string(row: &MySqlRow, column: &str) -> Result<Option<String>, sqlx::Error> {
        let bytes: Option<&[u8]> = row.try_get_unchecked(column)?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned()))
    }
}
