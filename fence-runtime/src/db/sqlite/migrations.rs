//! Migrating on SQLite. There is no migration lock: processes that start together may each run a
//! step, one after the other.

use async_trait::async_trait;

use super::{
    super::{Conn, Migrations, Tables, migrations::numbered},
    Lite,
};

#[async_trait]
impl Migrations for Lite {
    fn migrations(&self) -> &'static [(i64, &'static str, &'static str)] {
        numbered!("../../../migrations/sqlite")
    }

    fn format_1_upgrade(&self) -> &'static str {
        include_str!("../../../migrations/from_format_1/sqlite.sql")
    }

    /// Waiting for the file's write lock blocks no other connection.
    fn begin_step(&self) -> &'static str {
        "BEGIN IMMEDIATE"
    }

    async fn has_column(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        table: &str,
        column: &str,
    ) -> Result<bool, sqlx::Error> {
        let conn = conn.typed::<Self>();
        sqlx::query_scalar("SELECT count(*) > 0 FROM pragma_table_info(?, 'main') WHERE name = ?")
            .bind(format!("{}{table}", tables.prefix()))
            .bind(column)
            .fetch_one(conn)
            .await
    }

    async fn format_note(
        &self,
        conn: &mut Conn,
        tables: &Tables,
    ) -> Result<Option<String>, sqlx::Error> {
        let conn = conn.typed::<Self>();
        sqlx::query_scalar("SELECT sql FROM main.sqlite_schema WHERE name = ?")
            .bind(format!("{}fenced_job_format", tables.prefix()))
            .fetch_optional(conn)
            .await
    }
}
