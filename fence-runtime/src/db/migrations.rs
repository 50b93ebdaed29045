//! The SQL and the catalog queries that migrating needs.

use async_trait::async_trait;

use super::{Conn, Sql, Tables};

/// The value of [`Migrations::migrations`] for the files in one database's folder.
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
macro_rules! numbered {
    ($folder:literal) => {
        &[
            (1, "leases", include_str!(concat!($folder, "/0001_leases.sql"))),
            (2, "receipts", include_str!(concat!($folder, "/0002_receipts.sql"))),
            (3, "done", include_str!(concat!($folder, "/0003_done.sql"))),
            (4, "format", include_str!(concat!($folder, "/0004_format.sql"))),
            (5, "generations", include_str!(concat!($folder, "/0005_generations.sql"))),
            (6, "schedules", include_str!(concat!($folder, "/0006_schedules.sql"))),
            (7, "steps", include_str!(concat!($folder, "/0007_steps.sql"))),
            (8, "work", include_str!(concat!($folder, "/0008_work.sql"))),
            (9, "live_names", include_str!(concat!($folder, "/0009_live_names.sql"))),
            (10, "delays", include_str!(concat!($folder, "/0010_delays.sql"))),
            (11, "period_readers", include_str!(concat!($folder, "/0011_period_readers.sql"))),
        ]
    };
}
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(super) use numbered;

/// An optional routine that this login cannot call.
pub struct UnusableRoutine {
    pub(crate) name: String,
    pub(crate) cause: String,
    /// It may be missing, and the server is the primary.
    pub(crate) may_create: bool,
}

/// What `migrate` needs from a database.
#[async_trait]
pub trait Migrations: Sql {
    /// The numbered migrations: version, name, text.
    fn migrations(&self) -> &'static [(i64, &'static str, &'static str)];
    /// Prepares format 1 tables for the numbered migrations.
    fn format_1_upgrade(&self) -> &'static str;
    /// Creates the routines that only make jobs faster, with a `-- step` for each.
    fn routines(&self) -> Option<&'static str> {
        None
    }
    /// Begins the transaction of one step. DDL queues behind fenced transactions and renewals queue
    /// behind the DDL, so its lock timeout must be short.
    fn begin_step(&self) -> &'static str;
    /// Begins a transaction that only keeps its queries on one session of a transaction pooler.
    fn begin_pinned(&self) -> &'static str {
        "BEGIN ISOLATION LEVEL READ COMMITTED"
    }
    /// Commits a step.
    fn commit_step(&self) -> &'static str {
        "COMMIT"
    }
    /// Ends a step that failed.
    fn rollback_step(&self) -> &'static str {
        "ROLLBACK"
    }

    /// Waits for other processes that migrate, whatever timeouts the session has. It is the lock
    /// that format 2 binaries take.
    #[cfg(feature = "migrate")]
    async fn lock_migrations(&self, _conn: &mut Conn, _tables: &Tables) -> Result<(), sqlx::Error> {
        Ok(())
    }
    /// Begins a step that has that lock, and waits for it whatever timeouts the session has.
    #[cfg(feature = "migrate")]
    async fn begin_locked_step(&self, _conn: &mut Conn) -> Result<(), sqlx::Error> {
        Ok(())
    }
    /// Releases the lock of `lock_migrations`, and restores the session's settings.
    #[cfg(feature = "migrate")]
    async fn unlock_migrations(
        &self,
        _conn: &mut Conn,
        _tables: &Tables,
    ) -> Result<(), sqlx::Error> {
        Ok(())
    }

    /// Creates the schema of these tables, unless it exists.
    async fn create_schema(&self, conn: &mut Conn, tables: &Tables) -> Result<(), sqlx::Error> {
        let sql = format!("CREATE SCHEMA IF NOT EXISTS {}", tables.parts().0);
        conn.execute(&sql).await
    }
    /// Whether a table exists and has this column. `table` is without schema and prefix.
    async fn has_column(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        table: &str,
        column: &str,
    ) -> Result<bool, sqlx::Error>;
    /// The text in which the schema records its oldest compatible format.
    async fn format_note(
        &self,
        conn: &mut Conn,
        tables: &Tables,
    ) -> Result<Option<String>, sqlx::Error>;
    /// Whether a routine uses the tables of another schema, as it does after a rename.
    async fn has_stale_routine(
        &self,
        _conn: &mut Conn,
        _tables: &Tables,
    ) -> Result<bool, sqlx::Error> {
        Ok(false)
    }
    /// Finds the first of the [`Self::routines`] that cannot be called. If there is none,
    /// the connections of these tables use them from now on.
    async fn check_routines(
        &self,
        _conn: &mut Conn,
        _tables: &Tables,
    ) -> Result<Option<UnusableRoutine>, sqlx::Error> {
        Ok(None)
    }
    /// Whether the error reports a missing privilege.
    fn is_denied(&self, _error: &sqlx::Error) -> bool {
        false
    }
}
