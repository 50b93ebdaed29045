//! Migrating on SQLite. There is no migration lock: processes that start together may each run a
//! step, one after the other.

use async_trait::async_trait;

use super::{
    super::{Conn, Migrations, Tables},
    Lite,
};

#[async_trait]
impl Migrations for Lite {
    fn migrations(&self) -> &'static [(i64, &'static str, &'static str)] {
        &[
            (1, "leases", include_str!("../../../migrations/sqlite/0001_leases.sql")),
            (2, "receipts", include_str!("../../../migrations/sqlite/0002_receipts.sql")),
            (3, "done", include_str!("../../../migrations/sqlite/0003_done.sql")),
            (4, "format", include_str!("../../../migrations/sqlite/0004_format.sql")),
            (5, "generations", include_str!("../../../migrations/sqlite/0005_generations.sql")),
            (6, "schedules", include_str!("../../../migrations/sqlite/0006_schedules.sql")),
            (7, "steps", include_str!("../../../migrations/sqlite/0007_steps.sql")),
            (8, "work", include_str!("../../../migrations/sqlite/0008_work.sql")),
            (9, "live_names", include_str!("../../../migrations/sqlite/0009_live_names.sql")),
            (10, "delays", include_str!("../../../migrations/sqlite/0010_delays.sql")),
            (
                11,
                "period_readers",
                include_str!("../../../migrations/sqlite/0011_period_readers.sql"),
            ),
        ]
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
