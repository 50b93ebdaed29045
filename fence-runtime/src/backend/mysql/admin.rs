//! Status and history queries on MySQL and MariaDB.

use sqlx::{AssertSqlSafe, Executor, MySqlConnection};

use super::{
    super::{
        Migrations, Tables,
        admin::{AdminSql, Presence},
        format::number_in,
    },
    My, bytes,
    errors::number_of,
};

const NO_SUCH_TABLE: u16 = 1146;

impl AdminSql for My {
    fn bytewise(column: &str) -> String {
        format!("CAST({column} AS BINARY)")
    }

    fn contains(column: &str, part: &str) -> String {
        let lower = |bytes: &str| format!("CAST(LOWER(CONVERT({bytes} USING utf8mb4)) AS BINARY)");
        format!("LOCATE({}, {}) > 0", lower(&bytes(part)), lower(column))
    }

    fn force_index(index: &str) -> String {
        format!(" FORCE INDEX ({index})")
    }

    /// Without a privilege on a table, neither the catalog nor an error shows whether it exists.
    async fn schedule_tables(
        conn: &mut MySqlConnection,
        tables: &Tables,
    ) -> Result<Presence, sqlx::Error> {
        let state = tables.state();
        let sql = AssertSqlSafe(format!("SELECT 1 FROM {state} WHERE FALSE"));
        match conn.execute(sqlx::raw_sql(sql)).await {
            Ok(_) => return Ok(Presence::Present),
            Err(error) if number_of(&error) == Some(NO_SUCH_TABLE) => return Ok(Presence::Absent),
            Err(error) if Self::is_denied(&error) => {}
            Err(error) => return Err(error),
        }
        // Format 2 has no note. Migration 4 writes it.
        Ok(match Self::format_note(conn, tables).await? {
            Some(note) if number_in(&note).is_none() => Presence::Absent,
            _ => Presence::Hidden(format!(
                "this user may not read table {state}, so the state of jobs is unknown: run the \
                 migrations if it is missing, and `GRANT SELECT` on it and on {}, {} and {}",
                tables.requests(),
                tables.history(),
                tables.done()
            )),
        })
    }
}
