//! Installs and removes the recorder's triggers.

use std::collections::BTreeMap;

use super::Recorder;
use crate::{
    base::model::lease::LeaseName,
    db::{Values, contents::TableName, fetch, statements, tables::digest, values},
};

/// The most tables and partitions that get triggers.
const MAX_TABLES: usize = 10_000;
const NO_RECORDS: &str = "the test could not create or drop its table of records";
const FEATURE_NOT_SUPPORTED: &str = "0A000";

statements! {
    DROP_TEST_WRITES = "DROP TABLE IF EXISTS {test_writes}";
}

/// The triggers that one table needs.
#[cfg_attr(not(feature = "postgres"), allow(dead_code))]
pub(crate) struct Trigger {
    pub(in crate::db) table: TableName,
    /// Begins the name of each.
    pub(in crate::db) name: String,
    /// False for a partitioned table, whose partitions have the rows.
    pub(in crate::db) has_rows: bool,
}

impl Recorder {
    /// Whether a table has no triggers, because it was created after the start.
    pub(crate) async fn has_new_table(&mut self, exempt: &[String]) -> Result<bool, String> {
        Ok(!self.missing_triggers(exempt).await?.is_empty())
    }

    pub(super) async fn install(
        &mut self,
        lease: &LeaseName,
        exempt: &[String],
    ) -> Result<(), String> {
        let marker = self.tables.dialect.marker_values(&self.tables, lease);
        let values = values!(..marker, lease: lease, lock: self.switch);
        if self.lease.as_ref() != Some(lease) {
            self.remove().await?;
            for statement in self.sql.create {
                self.send(*statement, &values, NO_RECORDS).await?;
            }
            self.lease = Some(lease.clone());
        }
        for trigger in self.missing_triggers(exempt).await? {
            self.create(&trigger, &values).await.map_err(|error| {
                let name = trigger.table.qualified();
                let why = self.explain(&format!("table {name:?} got no trigger"), &error);
                format!("{why}. To leave it out, add `.except({name:?})`")
            })?;
        }
        Ok(())
    }

    /// Removes the triggers and records of this test, or of one that was killed.
    pub(super) async fn remove(&mut self) -> Result<(), String> {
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
            self.send(*statement, &Values::default(), NO_RECORDS).await?;
        }
        Ok(())
    }

    /// Begins the name of each trigger. Another fence in the database has its own triggers.
    pub(super) fn prefix(&self) -> String {
        format!("fence_test_{}_", digest(&self.tables.leases()))
    }

    async fn create(&mut self, trigger: &Trigger, values: &Values) -> sqlx::Result<()> {
        let conn = self.conn.conn();
        fetch(conn, &(self.sql.create_triggers)(&self.tables, values, trigger)).await?;
        let Some(enable) = (self.sql.enable_always)(trigger) else { return Ok(()) };
        match fetch(conn, &enable).await {
            // TimescaleDB rejects it on a hypertable, also while that has no chunk.
            Err(sqlx::Error::Database(error))
                if error.code().as_deref() == Some(FEATURE_NOT_SUPPORTED) =>
            {
                Ok(())
            }
            enabled => enabled.map(drop),
        }
    }

    /// Leaves out fence's tables, the `exempt` ones and their partitions.
    async fn missing_triggers(&mut self, exempt: &[String]) -> Result<Vec<Trigger>, String> {
        let failed = "the tables could not be listed";
        let invalid = |error| format!("{failed}: {error}");
        let installed = self.list_triggers().await?;
        let mut missing = Vec::new();
        for row in self.run(self.sql.list_tables, failed).await? {
            let table = TableName::of(&row, "schema_name", "name").map_err(invalid)?;
            let root = TableName::of(&row, "root_schema", "root_name").map_err(invalid)?;
            let is_tested = [&table, &root].iter().all(|it| it.is_tested(&self.tables, exempt));
            if is_tested && !installed.contains_key(&table) {
                self.count += 1;
                let name = format!("{}{}", self.prefix(), self.count);
                let has_rows = row.int("has_rows").map_err(invalid)? != 0;
                missing.push(Trigger { table, name, has_rows });
            }
        }
        if installed.len() + missing.len() > MAX_TABLES {
            return Err(format!("the database has more than {MAX_TABLES} tables and partitions"));
        }
        Ok(missing)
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
}
