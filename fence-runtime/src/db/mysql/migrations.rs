//! Migrating on MySQL and MariaDB.

use async_trait::async_trait;
use std::sync::atomic::Ordering::Relaxed;

use sqlx::{AssertSqlSafe, Executor, Row};

#[cfg(feature = "migrate")]
use super::session::STATEMENT_TIMEOUT_SETTING;
use super::{
    super::{Conn, Migrations, Tables, UnusableRoutine, migrations::numbered, tables::is_table},
    My,
    errors::{DENIED, ROUTINE_DENIED, number_of},
    routines::first_unusable,
};

#[async_trait]
impl Migrations for My {
    fn migrations(&self) -> &'static [(i64, &'static str, &'static str)] {
        numbered!("../../../migrations/mysql")
    }

    fn format_1_upgrade(&self) -> &'static str {
        include_str!("../../../migrations/from_format_1/mysql.sql")
    }

    fn routines(&self) -> Option<&'static str> {
        Some(include_str!("../../../migrations/routines/mysql_v1.sql"))
    }

    /// The shortest timeout that each server accepts, in seconds.
    fn begin_step(&self) -> &'static str {
        "SET SESSION lock_wait_timeout = /*!80000 1*//*M!100600 0*/; START TRANSACTION"
    }

    /// `completion_type` has not been verified yet.
    fn commit_step(&self) -> &'static str {
        "COMMIT AND NO CHAIN NO RELEASE"
    }

    fn rollback_step(&self) -> &'static str {
        "ROLLBACK AND NO CHAIN NO RELEASE"
    }

    /// Not sqlx's lock, which does not wait on MariaDB. With `autocommit = 0`, the rollback ends a
    /// snapshot that would hide what the lock's previous holder did.
    #[cfg(feature = "migrate")]
    async fn lock_migrations(&self, conn: &mut Conn, tables: &Tables) -> Result<(), sqlx::Error> {
        let conn = conn.typed::<Self>();
        let seconds = crate::base::limits::MIGRATION_LOCK_TIMEOUT.as_secs();
        let sql = format!(
            "{}; SET @fence_ddl_wait = @@SESSION.lock_wait_timeout, @fence_timeout = \
                /*!80000 @@max_execution_time*//*M!100600 @@max_statement_time*/; \
             SET SESSION {STATEMENT_TIMEOUT_SETTING} = 0; SELECT GET_LOCK({}, {seconds})",
            self.rollback_step(),
            lock_name(tables)
        );
        if conn.fetch_one(AssertSqlSafe(sql)).await?.try_get::<Option<i64>, _>(0)? == Some(1) {
            return Ok(());
        }
        let message = format!(
            "the migration lock was not granted within {seconds} s: retry when the other process \
             has finished migrating"
        );
        Err(std::io::Error::new(std::io::ErrorKind::TimedOut, message).into())
    }

    #[cfg(feature = "migrate")]
    async fn unlock_migrations(&self, conn: &mut Conn, tables: &Tables) -> Result<(), sqlx::Error> {
        let conn = conn.typed::<Self>();
        let sql = format!(
            "DO RELEASE_LOCK({}); SET SESSION lock_wait_timeout = @fence_ddl_wait, \
             {STATEMENT_TIMEOUT_SETTING} = @fence_timeout",
            lock_name(tables)
        );
        conn.execute(AssertSqlSafe(sql)).await.map(drop)
    }

    async fn has_column(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        table: &str,
        column: &str,
    ) -> Result<bool, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let is_table = is_table(&tables.name(table));
        let sql = format!(
            "SELECT 1 FROM information_schema.COLUMNS WHERE {is_table} AND COLUMN_NAME = '{column}'"
        );
        Ok(!conn.fetch_all(AssertSqlSafe(sql)).await?.is_empty())
    }

    async fn format_note(
        &self,
        conn: &mut Conn,
        tables: &Tables,
    ) -> Result<Option<String>, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let is_table = is_table(&tables.done());
        let sql = format!(
            "SELECT COALESCE(TABLE_COMMENT, '') FROM information_schema.TABLES WHERE {is_table}"
        );
        let Some(row) = conn.fetch_all(AssertSqlSafe(sql)).await?.pop() else { return Ok(None) };
        Ok(Some(String::from_utf8_lossy(row.try_get_unchecked(0)?).into_owned()))
    }

    async fn check_routines(
        &self,
        conn: &mut Conn,
        tables: &Tables,
    ) -> Result<Option<UnusableRoutine>, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let unusable = first_unusable(conn, tables).await?;
        tables.has_routines.store(unusable.is_none(), Relaxed);
        Ok(unusable)
    }

    fn is_denied(&self, error: &sqlx::Error) -> bool {
        number_of(error).is_some_and(|number| DENIED.contains(&number) || number == ROUTINE_DENIED)
    }
}

/// At most 64 characters. MySQL 9 has no MD5.
#[cfg(feature = "migrate")]
fn lock_name(tables: &Tables) -> String {
    format!("CONCAT('fence:', SHA2({}, 224))", super::bytes(tables.prefix()))
}
