//! Applies the migrations.
//!
//! The records have sqlx's format. Its `Migrator` is not used: that stops at a newer release's
//! failure record, and leaves one that would stop older binaries.

use std::time::Duration;

use sqlx::{
    AssertSqlSafe, SqlSafeStr,
    migrate::{MigrateError, Migration, MigrationType},
};
use tokio::time::{Instant, sleep};
use tracing::{debug, info};

use super::{conversion, numbered, routines_of, script};
use crate::{
    base::{
        error::{Error, ErrorKind},
        limits::{MIGRATION_RETRY_DELAY, jittered},
        text::excerpt,
    },
    db::{
        Conn, Format, Tables,
        access::{self, Role},
    },
};

/// How long a migration is retried while a table is locked.
const MIGRATION_RETRY_TIMEOUT: Duration = Duration::from_secs(60);

const TARGET: &str = "fence_runtime::migrate";

/// The caller verifies the tables afterwards. After an error it closes the connection.
/// `is_pooled`: the connection goes through a transaction pooler.
pub(crate) async fn run(
    conn: &mut Conn,
    tables: &Tables,
    create_schema: bool,
    is_pooled: bool,
) -> Result<(), Error> {
    let mut runner = Runner {
        conn,
        tables,
        create_schema,
        is_pooled,
        format: Format::default(),
        locked: false,
        repeat_all: false,
        creates_tables: false,
        newest_applied: 0,
        failing_since: None,
    };
    let result = runner.retry().await;
    let unlocked = match runner.locked {
        true => tables.dialect.unlock_migrations(runner.conn, tables).await,
        false => Ok(()),
    };
    runner.format.reject_newer(tables)?;
    if let Err(error) = result {
        // A service's login need not see the records, and its own migration tool writes none.
        let is_current = tables.dialect.is_denied(&error)
            && access::check(runner.conn, tables, Role::Service).await.is_ok();
        if !is_current {
            return Err(explain(runner.conn, tables, error).await);
        }
    }
    if runner.creates_tables {
        info!(
            target: TARGET, table = tables.leases(),
            "created fence's tables. If this database had them before, they were dropped, and \
             finished work can run again"
        );
    }
    unlocked.map_err(|error| Error::database("could not release the migration lock", error))?;
    match create_routines(conn, tables).await {
        Ok(()) => Ok(()),
        Err(error) => Err(explain(conn, tables, error).await),
    }
}

/// Has no record, because a dump may leave the routines out. Jobs work without them, so a rejection
/// is no error: this role may lack CREATE ROUTINE, or another replica may have been faster.
async fn create_routines(conn: &mut Conn, tables: &Tables) -> Result<(), sqlx::Error> {
    if !tables.dialect.check_routines(conn, tables).await?.is_some_and(|it| it.may_create) {
        return Ok(());
    }
    for sql in routines_of(tables) {
        match conn.execute(&sql).await {
            Err(error @ sqlx::Error::Database(_)) if !tables.dialect.is_disconnect(&error) => {
                debug!(target: TARGET, %error, "an optional routine was not created");
            }
            result => result?,
        }
    }
    Ok(())
}

struct Runner<'a> {
    conn: &'a mut Conn,
    tables: &'a Tables,
    create_schema: bool,
    /// No lock outlasts a transaction, so all steps of an attempt share one.
    is_pooled: bool,
    /// As last read.
    format: Format,
    locked: bool,
    /// The schema was seen to need every migration, whatever the records show.
    repeat_all: bool,
    /// This process has applied migrations to a schema that lacked the tables.
    creates_tables: bool,
    /// The highest version that this process has applied. A retry can apply lower ones again.
    newest_applied: i64,
    /// The first failure after that migration. Earlier waits do not count against the next one.
    failing_since: Option<Instant>,
}

impl Runner<'_> {
    async fn retry(&mut self) -> Result<(), sqlx::Error> {
        let dialect = self.tables.dialect;
        loop {
            let attempted = Instant::now();
            let Err(error) = self.attempt().await.map_err(cause) else { return Ok(()) };
            let failing_since = *self.failing_since.get_or_insert_with(Instant::now);
            // Fails on SQLite if no transaction is open.
            let _ = self.conn.execute(dialect.rollback_step()).await;
            if !dialect.is_contention(&error) || failing_since.elapsed() >= MIGRATION_RETRY_TIMEOUT
            {
                return Err(error);
            }
            debug!(target: TARGET, %error, "a migration could not lock a table; retrying");
            // Gives renewals about as much time as the attempt may have blocked them for.
            sleep(jittered(
                attempted.elapsed().clamp(MIGRATION_RETRY_DELAY, MIGRATION_RETRY_DELAY * 40),
            ))
            .await;
        }
    }

    async fn attempt(&mut self) -> Result<(), sqlx::Error> {
        if self.is_pooled {
            return self.attempt_in_one_transaction().await;
        }
        let mut pending = self.pending().await?;
        if !pending.is_empty() && !self.locked {
            self.tables.dialect.lock_migrations(self.conn, self.tables).await?;
            // Another process may have done the work meanwhile.
            (self.locked, self.repeat_all) = (true, false);
            pending = self.pending().await?;
        }
        self.apply_all(&pending).await
    }

    async fn attempt_in_one_transaction(&mut self) -> Result<(), sqlx::Error> {
        let dialect = self.tables.dialect;
        // sqlx sends a query in two messages, which must reach the same server session.
        self.conn.execute(dialect.begin_pinned()).await?;
        let is_current = self.pending().await?.is_empty();
        self.conn.execute(dialect.rollback_step()).await?;
        if is_current {
            return Ok(());
        }
        dialect.begin_locked_step(self.conn).await?;
        self.repeat_all = false;
        let pending = self.pending().await?;
        self.apply_all(&pending).await?;
        self.conn.execute(dialect.commit_step()).await
    }

    async fn apply_all(&mut self, pending: &[Migration]) -> Result<(), sqlx::Error> {
        if pending.is_empty() {
            return Ok(());
        }
        self.creates_tables |= !self.format.usable && !self.format.unconverted;
        self.create_records().await?;
        if self.format.unconverted {
            self.apply(&conversion(self.tables).sql).await?;
            info!(target: TARGET, table = self.tables.leases(), "converted from format 1");
        }
        for migration in pending {
            self.apply(migration.sql.as_str()).await?;
            // Before the record, so that a restart after a crash repeats it.
            if migration.version == 1 {
                self.tables.dialect.mark_leases(self.conn, self.tables).await?;
            }
            self.record(migration).await?;
            if migration.version > self.newest_applied {
                self.newest_applied = migration.version;
                self.failing_since = None;
            }
            debug!(target: TARGET, version = migration.version, "applied a migration");
        }
        Ok(())
    }

    /// The first migration without a matching record, and all later ones: they may replace what it
    /// creates. A checksum covers the schema's name, so no record matches after a rename.
    async fn pending(&mut self) -> Result<Vec<Migration>, sqlx::Error> {
        self.format = Format::read(self.conn, self.tables).await?;
        if self.format.reject_newer(self.tables).is_err() {
            return Ok(Vec::new());
        }
        self.repeat_all |= self.format.unconverted
            || self.tables.dialect.has_stale_routine(self.conn, self.tables).await?;
        let mut applied = Vec::new();
        if !self.repeat_all && self.has_records().await? {
            let records = self.tables.migrations();
            applied = self.conn.migrator().list_applied_migrations(&records).await?;
            let failed = self.conn.migrator().dirty_version(&records).await?;
            applied.retain(|record| Some(record.version) != failed);
        }
        let is_applied = |ours: &Migration| {
            applied.iter().any(|it| it.version == ours.version && it.checksum == ours.checksum)
        };
        let all = numbered(self.tables).into_iter().map(|step| {
            let sql = AssertSqlSafe(step.sql).into_sql_str();
            Migration::new(step.version, step.name.into(), MigrationType::Simple, sql, false)
        });
        Ok(all.skip_while(is_applied).collect())
    }

    async fn has_records(&mut self) -> Result<bool, sqlx::Error> {
        self.tables
            .dialect
            .has_column(self.conn, self.tables, "fenced_job_migrations", "version")
            .await
    }

    /// Checks first, because `IF NOT EXISTS` needs the privilege to create in any case.
    async fn create_records(&mut self) -> Result<(), sqlx::Error> {
        let dialect = self.tables.dialect;
        if self.has_records().await? {
            return Ok(());
        }
        self.delimit(dialect.begin_step()).await?;
        if self.create_schema && !self.format.usable && !self.format.unconverted {
            dialect.create_schema(self.conn, self.tables).await?;
        }
        self.conn.migrator().ensure_migrations_table(&self.tables.migrations()).await?;
        self.delimit(dialect.commit_step()).await
    }

    async fn apply(&mut self, file: &str) -> Result<(), sqlx::Error> {
        let dialect = self.tables.dialect;
        for part in script::parts(file) {
            self.delimit(dialect.begin_step()).await?;
            let needed = match part.only_if {
                Some(script::Condition { table, column, exists }) => {
                    dialect.has_column(self.conn, self.tables, table, column).await? == exists
                }
                None => true,
            };
            if needed {
                // A comment in migration 8 has this character, which encodings such as LATIN1 lack.
                // The checksum still covers the released text.
                self.conn.execute(&part.sql.replace('…', "...")).await?;
            }
            self.delimit(dialect.commit_step()).await?;
        }
        Ok(())
    }

    async fn record(&mut self, migration: &Migration) -> Result<(), sqlx::Error> {
        let dialect = self.tables.dialect;
        let records = self.tables.migrations();
        let delete = format!("DELETE FROM {records} WHERE version = {}", migration.version);
        self.delimit(dialect.begin_step()).await?;
        self.conn.execute(&delete).await?;
        // Inserts the record without running the SQL.
        self.conn.migrator().skip(&records, migration).await?;
        self.delimit(dialect.commit_step()).await
    }

    /// Begins or commits a step, unless the steps share a transaction.
    async fn delimit(&mut self, sql: &str) -> Result<(), sqlx::Error> {
        if self.is_pooled { Ok(()) } else { self.conn.execute(sql).await }
    }
}

/// Unwraps the database's error, so that its code can be read.
fn cause(error: sqlx::Error) -> sqlx::Error {
    match error {
        sqlx::Error::Migrate(error) => match *error {
            MigrateError::Execute(error) => error,
            other => other.into(),
        },
        other => other,
    }
}

async fn explain(conn: &mut Conn, tables: &Tables, error: sqlx::Error) -> Error {
    let dialect = tables.dialect;
    let failed = format!("could not migrate {} on {}", tables.leases(), dialect.name());
    if error.as_database_error().is_none() || dialect.is_disconnect(&error) {
        return Error::database(failed, error);
    }
    if dialect.is_denied(&error) {
        let grant = access::grant(conn, tables, Role::Service).await;
        let message = format!(
            "{failed} because this login lacks a privilege ({}). Run `fence migrate` as the owner \
             of the schema, or apply the SQL from `migrate::steps` and build without \
             `.migrate()`; format 1 tables need `migrate::from_format_1`{}",
            excerpt(&error, 300),
            grant.map(|sql| format!(". Then run this as the owner: {sql}")).unwrap_or_default()
        );
        return Error::new(ErrorKind::Schema, message);
    }
    let reason = if dialect.is_contention(&error) {
        " because another transaction kept a table locked (retry when it has ended)"
    } else {
        ""
    };
    Error::new(ErrorKind::Schema, failed + reason).because(error)
}
