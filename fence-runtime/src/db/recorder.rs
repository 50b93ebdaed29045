//! Temporary triggers that record which session makes each write, for `testing::assert_fenced`.
//!
//! A trigger inserts its record in the writer's transaction, so a rollback removes both. It does so
//! only while the test's connection holds a lock with a random name. So the triggers of a test that
//! was killed record nothing, until the next test removes them.

use std::collections::BTreeMap;

use super::{
    Conn, Row, Statement, Tables, Values, contents::TableName, fetch, statements, tables::digest,
    values,
};
use crate::base::model::lease::LeaseName;

/// The most tables and partitions that get triggers.
const MAX_TABLES: usize = 10_000;
const NO_RECORDS: &str = "the test could not create or drop its table of records";

statements! {
    READ_TEST_WRITES = "
        SELECT schema_name, name, is_fenced, MIN(sql_text) AS sql_text FROM {test_writes}
        GROUP BY schema_name, name, is_fenced ORDER BY schema_name, name";

    DROP_TEST_WRITES = "DROP TABLE IF EXISTS {test_writes}";
}

/// A database's SQL for the recorder.
pub struct RecorderSql {
    /// Limits how long the session waits for a table.
    pub(super) set_up: &'static str,
    /// Selects `is_locked`, after a wait of a few seconds for the session lock `$lock`.
    pub(super) lock: Statement,
    pub(super) unlock: Statement,
    /// Selects `schema_name` and `name`, and `root_schema` and `root_name` of the partitioned table
    /// or else the same.
    pub(super) list_tables: &'static str,
    /// Selects `schema_name`, `name` and `trigger_name`.
    pub(super) list_triggers: &'static str,
    /// Creates the table of records, and whatever else the triggers need.
    pub(super) create: &'static [Statement],
    /// Removes all of that but the table.
    pub(super) drop: &'static [Statement],
    /// Creates the triggers of one table, whose names begin with the last argument.
    pub(super) create_triggers: fn(&Tables, &Values, &TableName, &str) -> String,
    pub(super) drop_trigger: fn(&TableName, &str) -> String,
    /// What to do if the server denies one of these statements.
    pub(super) privileges: &'static str,
    /// What to do about another error, if that is known.
    pub(super) advice: fn(&sqlx::Error) -> Option<&'static str>,
}

/// The committed writes to one table that were all fenced, or all unfenced.
pub(crate) struct Writes {
    pub(crate) table: TableName,
    pub(crate) is_fenced: bool,
    /// One of the statements on PostgreSQL, and otherwise its first word.
    pub(crate) statement: String,
}

/// Its errors are messages for the user.
pub(crate) struct Recorder<'a> {
    conn: &'a mut Conn,
    tables: &'a Tables,
    sql: RecorderSql,
    /// The triggers record while the connection holds the lock `$lock`.
    switch: Values,
    /// The lease whose marker the installed triggers accept.
    lease: Option<LeaseName>,
    /// How many tables have got triggers, which makes their names unique.
    count: usize,
}

impl<'a> Recorder<'a> {
    /// Excludes other tests of this fence's tables, until the connection is closed.
    pub(crate) async fn new(conn: &'a mut Conn, tables: &'a Tables) -> Result<Self, String> {
        let sql = tables.dialect.recorder_sql().ok_or("this database cannot record writes")?;
        let switch = values!(lock: format!("fence:test:{:x}", fastrand::u128(..)));
        let mut recorder = Self { conn, tables, sql, switch, lease: None, count: 0 };
        recorder.run(recorder.sql.set_up, "the test's session could not be set up").await?;
        recorder.lock(&values!(lock: recorder.prefix())).await?;
        Ok(recorder)
    }

    /// Before the first [`start`](Self::start), that means that an earlier test was killed.
    pub(crate) async fn has_triggers(&mut self) -> Result<bool, String> {
        Ok(!self.list_triggers().await?.is_empty())
    }

    /// Gives each table its triggers, and starts to record. Returns whether a table was new.
    pub(crate) async fn start(
        &mut self,
        lease: &LeaseName,
        exempt: &[String],
    ) -> Result<bool, String> {
        let marker = self.tables.dialect.marker_values(self.tables, lease);
        let values = values!(..self.switch, ..marker, lease: lease);
        if self.lease.as_ref() != Some(lease) {
            self.remove().await?;
            for statement in self.sql.create {
                let create = statement.inline(self.tables, &values);
                self.run(&create, NO_RECORDS).await?;
            }
            self.lease = Some(lease.clone());
        }
        let earlier_count = self.count;
        let installed = self.list_triggers().await?;
        for table in self.list_tables(exempt).await? {
            if installed.contains_key(&table) {
                continue;
            }
            self.count += 1;
            let trigger = format!("{}{}", self.prefix(), self.count);
            let create = (self.sql.create_triggers)(self.tables, &values, &table, &trigger);
            let name = table.qualified();
            let created = self.run(&create, &format!("table {name:?} got no trigger")).await;
            created.map_err(|why| format!("{why}. To leave it out, add `.except({name:?})`"))?;
        }
        self.lock(&self.switch.clone()).await?;
        Ok(self.count > earlier_count)
    }

    /// Stops recording, and returns all writes that were recorded for the current lease.
    pub(crate) async fn stop(&mut self) -> Result<Vec<Writes>, String> {
        let failed = "the recorded writes could not be read";
        self.run(&self.sql.unlock.inline(self.tables, &self.switch), failed).await?;
        let rows = self.run(&READ_TEST_WRITES.inline(self.tables, &self.switch), failed).await?;
        let writes = rows.iter().map(|row| {
            Ok(Writes {
                table: TableName::of(row, "schema_name", "name")?,
                is_fenced: row.int("is_fenced")? != 0,
                statement: row.text("sql_text")?,
            })
        });
        writes.collect::<sqlx::Result<_>>().map_err(|error| format!("{failed}: {error}"))
    }

    /// Removes the triggers and records of this test, or of one that was killed.
    pub(crate) async fn remove(&mut self) -> Result<(), String> {
        let mut removed = Ok(());
        // A blocked table must not keep the others from losing their triggers.
        for (table, triggers) in self.list_triggers().await? {
            let drops = triggers.iter().map(|trigger| (self.sql.drop_trigger)(&table, trigger));
            let drops = Vec::from_iter(drops).join("; ");
            let failed = format!("a test's trigger on table {:?} remains", table.qualified());
            removed = removed.and(self.run(&drops, &failed).await.map(drop));
        }
        removed?;
        for statement in self.sql.drop.iter().chain([&DROP_TEST_WRITES]) {
            let drop = statement.inline(self.tables, &self.switch);
            self.run(&drop, NO_RECORDS).await?;
        }
        Ok(())
    }

    /// Begins the name of each trigger. Another fence in the database has its own triggers.
    fn prefix(&self) -> String {
        format!("fence_test_{}_", digest(&self.tables.leases()))
    }

    async fn lock(&mut self, lock: &Values) -> Result<(), String> {
        let busy = "another test uses this fence's tables. Give each test its own database";
        let is_locked = async {
            let rows = fetch(self.conn, &self.sql.lock.inline(self.tables, lock)).await?;
            rows.first().ok_or(sqlx::Error::RowNotFound)?.int("is_locked")
        };
        match is_locked.await {
            Ok(1) => Ok(()),
            Err(error) if !self.tables.dialect.is_lock_timeout(&error) => {
                Err(format!("the test's lock could not be taken: {error}"))
            }
            _ => Err(busy.into()),
        }
    }

    /// Leaves out fence's tables, the `exempt` ones and their partitions.
    async fn list_tables(&mut self, exempt: &[String]) -> Result<Vec<TableName>, String> {
        let failed = "the tables could not be listed";
        let mut listed = Vec::new();
        for row in self.run(self.sql.list_tables, failed).await? {
            let name = |schema, name| {
                TableName::of(&row, schema, name).map_err(|error| format!("{failed}: {error}"))
            };
            let table = name("schema_name", "name")?;
            let root = name("root_schema", "root_name")?;
            if table.is_tested(self.tables, exempt) && root.is_tested(self.tables, exempt) {
                listed.push(table);
            }
        }
        if listed.len() > MAX_TABLES {
            return Err(format!("the database has more than {MAX_TABLES} tables and partitions"));
        }
        Ok(listed)
    }

    async fn list_triggers(&mut self) -> Result<BTreeMap<TableName, Vec<String>>, String> {
        let failed = "the triggers could not be listed";
        let prefix = self.prefix();
        let mut triggers = BTreeMap::<TableName, Vec<String>>::new();
        for row in self.run(self.sql.list_triggers, failed).await? {
            let invalid = |error| format!("{failed}: {error}");
            let trigger = row.text("trigger_name").map_err(invalid)?;
            if trigger.starts_with(&prefix) {
                let table = TableName::of(&row, "schema_name", "name").map_err(invalid)?;
                triggers.entry(table).or_default().push(trigger);
            }
        }
        Ok(triggers)
    }

    async fn run(&mut self, sql: &str, failed: &str) -> Result<Vec<Row>, String> {
        fetch(self.conn, sql).await.map_err(|error| {
            let advice = if self.tables.dialect.is_lock_timeout(&error) {
                Some("Another session is using the table: end its transaction")
            } else if self.tables.dialect.is_denied(&error) {
                Some(self.sql.privileges)
            } else {
                (self.sql.advice)(&error)
            };
            let advice = advice.map(|advice| format!(". {advice}")).unwrap_or_default();
            format!("{failed}: {error}{advice}")
        })
    }
}
