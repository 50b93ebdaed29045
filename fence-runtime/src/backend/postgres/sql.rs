//! Literals, the clock and unprepared queries on PostgreSQL.

use sqlx::{AssertSqlSafe, PgConnection, Row, postgres::PgRow};

use super::{super::Portable, Pg, leases::outcome_or_null, short, text};

impl Portable for Pg {
    const NOW: &'static str = "(date_part('epoch', clock_timestamp()) * 1000000)::bigint";

    fn key(value: &str) -> String {
        format!("{} COLLATE \"C\"", text(value))
    }

    fn note(value: &str) -> String {
        outcome_or_null(Some(value))
    }

    fn micros(column: &str) -> String {
        format!("(date_part('epoch', {column}) * 1000000)::bigint")
    }

    async fn read(conn: &mut PgConnection, select: &str) -> Result<Vec<PgRow>, sqlx::Error> {
        let sql = format!("BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY; {select}; END");
        sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(conn).await
    }

    async fn write(
        conn: &mut PgConnection,
        statements: &[String],
    ) -> Result<Vec<PgRow>, sqlx::Error> {
        short(conn, &statements.join("; ")).await
    }

    fn int(row: &PgRow, column: &str) -> Result<Option<i64>, sqlx::Error> {
        row.try_get_unchecked(column)
    }

    fn string(row: &PgRow, column: &str) -> Result<Option<String>, sqlx::Error> {
        row.try_get_unchecked(column)
    }
}
