//! Migrating on PostgreSQL.

use async_trait::async_trait;
use sqlx::{AssertSqlSafe, Executor, PgConnection, Row};

use super::{
    super::{Conn, Migrations, Tables, migrations::numbered},
    Pg,
    errors::{NO_PRIVILEGE, code_of},
    routines, text,
};

#[async_trait]
impl Migrations for Pg {
    fn migrations(&self) -> &'static [(i64, &'static str, &'static str)] {
        numbered!("../../../migrations/postgres")
    }

    fn format_1_upgrade(&self) -> &'static str {
        include_str!("../../../migrations/from_format_1/postgres.sql")
    }

    fn begin_step(&self) -> &'static str {
        "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; \
        SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = '50ms'"
    }

    /// The lock belongs to the session, so it outlasts the transaction.
    #[cfg(feature = "migrate")]
    async fn lock_migrations(&self, conn: &mut Conn, _: &Tables) -> Result<(), sqlx::Error> {
        let conn = conn.typed::<Self>();
        begin_with_lock(conn, "pg_try_advisory_lock").await?;
        conn.execute(self.commit_step()).await.map(drop)
    }

    #[cfg(feature = "migrate")]
    async fn begin_locked_step(&self, conn: &mut Conn) -> Result<(), sqlx::Error> {
        let conn = conn.typed::<Self>();
        begin_with_lock(conn, "pg_try_advisory_xact_lock").await
    }

    #[cfg(feature = "migrate")]
    async fn unlock_migrations(&self, conn: &mut Conn, _: &Tables) -> Result<(), sqlx::Error> {
        let conn = conn.typed::<Self>();
        Ok(sqlx::migrate::Migrate::unlock(conn).await?)
    }

    /// `IF NOT EXISTS` needs CREATE on the database even if the schema exists.
    async fn create_schema(&self, conn: &mut Conn, tables: &Tables) -> Result<(), sqlx::Error> {
        let conn = conn.typed::<Self>();
        let (schema, _) = tables.parts();
        let find = format!("SELECT 1 WHERE to_regnamespace({}) IS NOT NULL", text(schema));
        if conn.fetch_all(AssertSqlSafe(find)).await?.is_empty() {
            conn.execute(AssertSqlSafe(format!("CREATE SCHEMA IF NOT EXISTS {schema}"))).await?;
        }
        Ok(())
    }

    async fn has_column(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        table: &str,
        column: &str,
    ) -> Result<bool, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let sql = format!(
            "SELECT 1 FROM pg_attribute WHERE attrelid = {} AND attname = {}",
            oid(tables, table),
            text(column)
        );
        Ok(!conn.fetch_all(AssertSqlSafe(sql)).await?.is_empty())
    }

    async fn format_note(
        &self,
        conn: &mut Conn,
        tables: &Tables,
    ) -> Result<Option<String>, sqlx::Error> {
        let conn = conn.typed::<Self>();
        let sql = format!("SELECT obj_description({}, 'pg_class')", oid(tables, "fenced_job_done"));
        conn.fetch_one(AssertSqlSafe(sql)).await?.try_get(0)
    }

    async fn has_stale_routine(
        &self,
        conn: &mut Conn,
        tables: &Tables,
    ) -> Result<bool, sqlx::Error> {
        let conn = conn.typed::<Self>();
        Ok(routines::stale(conn, tables).await?.is_some())
    }

    fn is_denied(&self, error: &sqlx::Error) -> bool {
        code_of(error).as_deref() == Some(NO_PRIVILEGE)
    }
}

/// Begins a step in which the function `try_lock` has taken the lock of sqlx's migrator.
///
/// It polls, and has no transaction open in between. The lock's holder may be running `CREATE INDEX
/// CONCURRENTLY`, which waits for every older snapshot, including that of a waiting statement.
#[cfg(feature = "migrate")]
async fn begin_with_lock(conn: &mut PgConnection, try_lock: &str) -> Result<(), sqlx::Error> {
    use crate::base::limits::{MIGRATION_RETRY_DELAY, jittered};

    loop {
        conn.execute(Pg.begin_step()).await?;
        let sql = format!("SELECT {try_lock}({})", lock_key(conn).await?);
        if conn.fetch_one(AssertSqlSafe(sql)).await?.try_get(0)? {
            return Ok(());
        }
        conn.execute("ROLLBACK /* fence waits for another migration */").await?;
        tokio::time::sleep(jittered(MIGRATION_RETRY_DELAY * 2)).await;
    }
}

/// sqlx derives the key in this way, and does not expose it.
#[cfg(feature = "migrate")]
async fn lock_key(conn: &mut PgConnection) -> Result<i64, sqlx::Error> {
    let database: String = conn.fetch_one("SELECT current_database()").await?.try_get(0)?;
    let checksum = crc::Crc::<u32>::new(&crc::CRC_32_ISO_HDLC).checksum(database.as_bytes());
    Ok(0x3d32_ad9e * i64::from(checksum))
}

/// Unlike `to_regclass`, this needs no privilege on the schema.
pub(super) fn oid(tables: &Tables, table: &str) -> String {
    let (schema, prefix) = tables.parts();
    format!(
        "(SELECT oid FROM pg_class WHERE relnamespace = to_regnamespace({}) AND relname = {})",
        text(schema),
        text(&format!("{prefix}{table}"))
    )
}
