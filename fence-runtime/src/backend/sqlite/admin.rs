//! Status and history queries on SQLite.

use sqlx::SqliteConnection;

use super::{
    super::{
        Migrations, Tables,
        admin::{AdminSql, Presence},
    },
    Lite, text,
};

impl AdminSql for Lite {
    fn contains(column: &str, part: &str) -> String {
        format!("instr(lower({column}), lower({})) > 0", text(part))
    }

    async fn schedule_tables(
        conn: &mut SqliteConnection,
        tables: &Tables,
    ) -> Result<Presence, sqlx::Error> {
        let exists = Self::has_column(conn, tables, "fenced_job_state", "unit").await?;
        Ok(if exists { Presence::Present } else { Presence::Absent })
    }
}
