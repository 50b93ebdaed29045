//! Lets the test kit see the writes of a job with a fenced pool, and hold one of them up.
//!
//! Temporary [`triggers`] insert a record in the writer's transaction, so a rollback removes both.
//! They do so only while the test's connection holds a lock with a random name. So the triggers of
//! a test that was killed do nothing, until the next test removes them.
//!
//! Each statement of the pool gets an ID from a counter that no rollback resets. Its trigger then
//! waits while the test holds the lock `<random name>:<ID>`.

mod triggers;

use std::sync::Arc;

pub(crate) use self::triggers::Trigger;
use super::{
    Conn, Link, List, Row, Statement, Tables, Values, connection::hooks::Hooked,
    contents::TableName, fetch, statements, values,
};
use crate::base::model::lease::LeaseName;

const NOT_READ: &str = "the recorded writes could not be read";

statements! {
    CLEAR_TEST_WRITES = "DELETE FROM {test_writes}";

    READ_TEST_RUN = "SELECT id FROM {test_writes} WHERE origin = 'test'";

    NOTE_TEST_TOKEN = "
        UPDATE {test_writes} SET first_token = COALESCE(first_token, $token), last_token = $token
        WHERE origin = 'test'";

    /// A revocation raises the token too, but leaves the lease without an owner.
    READ_KILLED_RUN = "
        SELECT name, first_token FROM {test_writes} JOIN {leases} ON lease_name = name
        WHERE origin = 'test'
            AND fence_token = last_token + CASE WHEN owner_token = '' THEN 1 ELSE 0 END";

    READ_TEST_WRITES = "
        SELECT MIN(id) AS id, origin, schema_name, name, MIN(sql_text) AS sql_text
        FROM {test_writes} WHERE origin <> 'test'
        GROUP BY origin, schema_name, name, CASE WHEN origin = 'pool' THEN id END
        ORDER BY schema_name, name";

    COUNT_TEST_WRITES = "SELECT COUNT(*) AS writes FROM {test_writes} WHERE origin <> 'test'";

    FIND_TEST_WRITE = "SELECT id FROM {test_writes} WHERE id = $id AND origin = 'pool'";
}

/// A database's SQL for the recorder.
pub struct RecorderSql {
    /// Limits how long the session waits for a table, and selects READ COMMITTED.
    pub(super) set_up: &'static str,
    /// Selects `is_locked`, after a wait of a few seconds for the session lock `$lock`.
    pub(super) lock: Statement,
    pub(super) unlock: Statement,
    /// Selects `schema_name`, `name` and `has_rows`, and `root_schema` and `root_name` of the
    /// partitioned table or else the same.
    pub(super) list_tables: &'static str,
    /// Selects `schema_name`, `name` and `trigger_name`.
    pub(super) list_triggers: &'static str,
    /// Creates the table of records, and whatever else the triggers need.
    pub(super) create: &'static [Statement],
    /// Removes all of that but the table.
    pub(super) drop: &'static [Statement],
    /// Creates the triggers of one table.
    pub(super) create_triggers: fn(&Tables, &Values, &Trigger) -> String,
    /// Makes them run in sessions that turn ordinary triggers off. A table may not support that.
    pub(super) enable_always: fn(&Trigger) -> Option<String>,
    pub(super) drop_trigger: fn(&TableName, &str) -> String,
    /// Inserts the record with the origin `test`. It has the counter's value and `$lease`.
    pub(super) start_run: Statement,
    /// Selects the write that waits for `$lock`, with the columns of [`READ_TEST_WRITES`].
    pub(super) find_held: Statement,
    /// What to do if the server denies one of these statements.
    pub(super) privileges: &'static str,
    /// What to do about another error, if that is known.
    pub(super) advice: fn(&sqlx::Error) -> Option<&'static str>,
}

/// The kind of session that has made a write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The job's fenced pool. The number is the write's distance from the start of the run.
    Pool(i64),
    FencedTransaction,
    Unfenced,
}

/// One statement of the pool, or all writes of another origin to one table.
pub(crate) struct Write {
    pub(crate) table: TableName,
    pub(crate) origin: Origin,
    /// The statement's first word. Of an unfenced write on PostgreSQL, it is the whole statement.
    pub(crate) statement: String,
}

/// Its errors are messages for the user.
pub(crate) struct Recorder {
    conn: Box<dyn Hooked>,
    tables: Arc<Tables>,
    sql: RecorderSql,
    /// The name of the lock that turns the triggers on.
    switch: String,
    /// The lease whose marker the installed triggers accept.
    lease: Option<LeaseName>,
    /// How many tables have got triggers, which makes their names unique.
    count: usize,
    /// The counter's value at the start of the run.
    start_id: i64,
    /// The `id` of the write to hold up, and its `lock`.
    held: Values,
}

impl Recorder {
    /// Excludes other tests of this fence's tables, until the connection is closed.
    pub(crate) async fn new(conn: Box<dyn Hooked>, tables: Arc<Tables>) -> Result<Self, String> {
        let mut recorder = Self {
            sql: tables.dialect.recorder_sql().ok_or("this database cannot record writes")?,
            conn,
            tables,
            switch: format!("fence.test_{:x}", fastrand::u128(..)),
            lease: None,
            count: 0,
            start_id: 0,
            held: Values::default(),
        };
        recorder.run(recorder.sql.set_up, "the test's session could not be set up").await?;
        recorder.lock(&values!(lock: recorder.prefix())).await?;
        recorder.lock(&values!(lock: recorder.switch)).await?;
        Ok(recorder)
    }

    /// The lease of the latest [`start`](Self::start).
    pub(crate) fn lease(&self) -> Option<&LeaseName> {
        self.lease.as_ref()
    }

    /// The lease and the first fencing token of the runs during which an earlier test was killed.
    /// `None` if a run outside that test has acquired the lease since. Call it before the first
    /// [`start`](Self::start).
    pub(crate) async fn killed_run(&mut self) -> Option<(LeaseName, i64)> {
        // After a test that has ended, there is no table.
        let rows = self.send(READ_KILLED_RUN, &Values::default(), NOT_READ).await.ok()?;
        let row = rows.first()?;
        Some((row.text("name").ok()?.parse().ok()?, row.int("first_token").ok()?))
    }

    /// Gives each table its triggers, and deletes the earlier records.
    pub(crate) async fn start(
        &mut self,
        lease: &LeaseName,
        exempt: &[String],
    ) -> Result<(), String> {
        self.install(lease, exempt).await?;
        let failed = "the test could not start to record";
        let values = values!(lease: lease);
        self.send(CLEAR_TEST_WRITES, &values, failed).await?;
        self.send(self.sql.start_run, &values, failed).await?;
        let rows = self.send(READ_TEST_RUN, &values, failed).await?;
        self.start_id = first_int(&rows, "id").map_err(|error| format!("{failed}: {error}"))?;
        Ok(())
    }

    /// The writes that have committed since the start, in the order of their tables' names.
    pub(crate) async fn writes(&mut self) -> Result<Vec<Write>, String> {
        self.read_writes(READ_TEST_WRITES).await
    }

    /// Makes the write with this [number](Origin::Pool) wait before it commits, for up to 10 s.
    pub(crate) async fn hold(&mut self, number: i64) -> Result<(), String> {
        let id = self.start_id + number;
        self.held = values!(id: id, lock: format!("{}:{id}", self.switch));
        self.lock(&self.held.clone()).await
    }

    /// That write, once the job has sent it.
    pub(crate) async fn held_write(&mut self) -> Result<Option<Write>, String> {
        Ok(self.read_writes(self.sql.find_held).await?.pop())
    }

    /// Lets that write continue.
    pub(crate) async fn release(&mut self) -> Result<(), String> {
        let failed = "the test's lock could not be released";
        self.send(self.sql.unlock, &self.held.clone(), failed).await.map(drop)
    }

    /// Whether that write has committed.
    pub(crate) async fn is_committed(&mut self) -> Result<bool, String> {
        Ok(!self.send(FIND_TEST_WRITE, &self.held.clone(), NOT_READ).await?.is_empty())
    }

    /// Removes the triggers and the records, and lets the next test start.
    pub(crate) async fn close(mut self) -> Result<(), String> {
        let removed = self.remove().await;
        self.conn.close().await;
        removed
    }

    async fn read_writes(&mut self, select: Statement) -> Result<Vec<Write>, String> {
        let rows = self.send(select, &self.held.clone(), NOT_READ).await?;
        let writes = rows.iter().map(|row| {
            let origin = match row.text("origin")?.as_str() {
                "pool" => Origin::Pool(row.int("id")? - self.start_id),
                "transaction" => Origin::FencedTransaction,
                _ => Origin::Unfenced,
            };
            let table = TableName::of(row, "schema_name", "name")?;
            Ok(Write { table, origin, statement: row.text("sql_text")? })
        });
        writes.collect::<sqlx::Result<_>>().map_err(|error| format!("{NOT_READ}: {error}"))
    }

    async fn lock(&mut self, lock: &Values) -> Result<(), String> {
        let busy = "another test uses this fence's tables. Give each test its own database";
        let rows = fetch(self.conn.conn(), &self.sql.lock.inline(&self.tables, lock)).await;
        match rows.and_then(|rows| first_int(&rows, "is_locked")) {
            Ok(1) => Ok(()),
            Err(error) if !self.tables.dialect.is_lock_timeout(&error) => {
                Err(format!("the test's lock could not be taken: {error}"))
            }
            _ => Err(busy.into()),
        }
    }

    async fn send(
        &mut self,
        statement: Statement,
        values: &Values,
        failed: &str,
    ) -> Result<Vec<Row>, String> {
        self.run(&statement.inline(&self.tables, values), failed).await
    }

    async fn run(&mut self, sql: &str, failed: &str) -> Result<Vec<Row>, String> {
        let rows = fetch(self.conn.conn(), sql).await;
        rows.map_err(|error| self.explain(failed, &error))
    }

    fn explain(&self, failed: &str, error: &sqlx::Error) -> String {
        let advice = if self.tables.dialect.is_lock_timeout(error) {
            Some("Another session is using the table: end its transaction")
        } else if self.tables.dialect.is_denied(error) {
            Some(self.sql.privileges)
        } else {
            (self.sql.advice)(error)
        };
        let advice = advice.map(|advice| format!(". {advice}")).unwrap_or_default();
        format!("{failed}: {error}{advice}")
    }
}

/// Notes that the run with this token is under test, for [`Recorder::killed_run`].
pub(crate) async fn note_token(link: &mut Link<'_>, token: i64) -> sqlx::Result<()> {
    link.write(List::of(&[NOTE_TEST_TOKEN], &values!(token: token))).await.map(drop)
}

/// Counts the records since the recorder's start, on any connection.
pub(crate) async fn count_writes(conn: &mut Conn, tables: &Tables) -> sqlx::Result<u64> {
    let rows = fetch(conn, &COUNT_TEST_WRITES.inline(tables, &Values::default())).await?;
    Ok(first_int(&rows, "writes")?.unsigned_abs())
}

fn first_int(rows: &[Row], column: &str) -> sqlx::Result<i64> {
    rows.first().ok_or(sqlx::Error::RowNotFound)?.int(column)
}
