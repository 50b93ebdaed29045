//! Finds what a fence has created and what depends on that, and writes the SQL that removes it.

// Without the command, only `migrate::uninstall_steps` uses this.
#![cfg_attr(not(feature = "cli"), allow(dead_code))]

use async_trait::async_trait;

use super::{
    Conn, Sql, Tables, Values, fetch, now,
    objects::{self, LEASES, MIGRATIONS},
    protect::joined,
    statements,
};
use crate::base::{model::pauses::RULE, text::quoted};

/// Replaces the name of fence's schema, and its dot, in the SQL of a view, routine or trigger.
pub(super) const OWN_SCHEMA: &str = "fence_own_schema_";

/// Begins a script whose checks are statements of their own.
pub(super) const STOP_AT_ERROR: &str =
    "-- Removes fence. Stop at the first error: a check that fails has the reason in its error.\n";

/// The tables whose loss an operator must know of, and what one of their rows is.
const CONTENTS: [(&str, &str); 7] = [
    (LEASES, "leases, with their fencing tokens and pauses"),
    ("fenced_job_done", "records of finished work"),
    ("fenced_job_schedules", "schedules"),
    ("fenced_job_work", "units of open, unfinished or dismissed work"),
    ("fenced_job_steps", "results of steps"),
    ("fenced_job_history", "history entries"),
    ("fenced_job_state", "schedules and attempts of format 5 or 6"),
];

statements! {
    FIND_HELD_LEASES = "
        SELECT lease_name AS name FROM {leases} WHERE leased_until > {clock}
        ORDER BY lease_name LIMIT 10";
}

/// A database's SQL for the removal. If the tables name no schema, it uses the current one.
#[async_trait]
pub trait Removal: Sql {
    /// The statements that the command puts before and after the [steps](Self::removal).
    fn around_removal(&self) -> (&'static str, Option<&'static str>);

    /// Selects `name`, with the table prefix, of each of fence's routines.
    fn find_routines(&self, _tables: &Tables) -> Option<String> {
        None
    }
    /// Selects `schema_name`, `table_name` and `name` of each trigger of this fence.
    fn find_triggers(&self, tables: &Tables) -> String;
    /// Selects the kind and the name, as `name`, of each other object that uses one of fence's.
    fn find_dependents(&self, tables: &Tables) -> String;
    /// The same for the objects whose text the server hides from this login.
    fn find_unreadable(&self, _tables: &Tables) -> Option<String> {
        None
    }
    /// The name and the SQL of each step. They fail before they drop anything if a lease is held or
    /// an object depends on fence, and no run can start after that check. Without `triggers`, they
    /// either find the triggers themselves, or fail in the same way if there are any.
    fn removal(&self, tables: &Tables, triggers: Option<&[Trigger]>)
    -> Vec<(&'static str, String)>;
    /// The message for a removal that has stopped half-way, if it has left a sign.
    async fn unfinished_removal(
        &self,
        _conn: &mut Conn,
        _tables: &Tables,
    ) -> sqlx::Result<Option<String>> {
        Ok(None)
    }
    /// The GRANT without which this login might not see or drop everything.
    async fn missing_grant(
        &self,
        _conn: &mut Conn,
        _tables: &Tables,
    ) -> sqlx::Result<Option<String>> {
        Ok(None)
    }
}

/// A trigger that fence has put on a table of the service.
pub struct Trigger {
    pub(crate) schema: String,
    pub(crate) table: String,
    pub(super) name: String,
}

/// What the catalog and the tables show of one fence.
pub(crate) struct Installation {
    /// How many tables, views and routines it has.
    pub(crate) objects: usize,
    pub(crate) triggers: Vec<Trigger>,
    /// Each kind of row that it has, with their number.
    pub(crate) contents: Vec<(&'static str, u64)>,
    /// At most ten.
    pub(crate) held_leases: Vec<String>,
    pub(crate) dependents: Vec<String>,
    /// They may be dependents too.
    pub(crate) unreadable: Vec<String>,
    /// Describes the run that has started last. Its replica may still be up.
    pub(crate) latest_run: Option<String>,
    /// A later release has migrated it, so it may have objects that this one does not know.
    pub(crate) is_newer: bool,
}

impl Installation {
    /// Any of the fence's objects may be missing.
    pub(crate) async fn read(conn: &mut Conn, tables: &Tables) -> sqlx::Result<Self> {
        let dialect = tables.dialect;
        let mut relations = dialect.relations(conn, tables).await?;
        relations.retain(|name| objects::relations().any(|own| own == name));
        let exists = |table: &str| relations.iter().any(|name| name == table);
        let mut found = Self {
            objects: relations.len(),
            triggers: Vec::new(),
            contents: Vec::new(),
            held_leases: Vec::new(),
            dependents: names(conn, &dialect.find_dependents(tables)).await?,
            unreadable: Vec::new(),
            latest_run: None,
            is_newer: false,
        };
        if let Some(sql) = dialect.find_unreadable(tables) {
            found.unreadable = names(conn, &sql).await?;
        }
        if let Some(sql) = dialect.find_routines(tables) {
            found.objects += names(conn, &sql).await?.len();
        }
        for row in fetch(conn, &dialect.find_triggers(tables)).await? {
            found.triggers.push(Trigger {
                schema: row.text("schema_name")?,
                table: row.text("table_name")?,
                name: row.text("name")?,
            });
        }
        for (table, kind) in CONTENTS.into_iter().filter(|(table, _)| exists(table)) {
            let mut sql = format!("SELECT COUNT(*) AS total FROM {}", tables.name(table));
            if table == LEASES {
                // Such a row is no lease. It stays when the pause of a job has ended.
                sql += &format!(" WHERE lease_name NOT LIKE '{RULE}%'");
            }
            for row in fetch(conn, &sql).await? {
                found.contents.push((kind, row.count("total")?));
            }
        }
        if exists(LEASES) {
            let sql = FIND_HELD_LEASES.inline(tables, &Values::default());
            found.held_leases = names(conn, &sql).await?;
        }
        // The lease table of format 1 has no holder.
        if exists(LEASES) && exists("fenced_job_done") {
            found.latest_run = latest_run(conn, tables).await?;
        }
        if exists(MIGRATIONS) {
            let (records, known) = (tables.migrations(), dialect.migrations().len());
            let sql = format!("SELECT 1 FROM {records} WHERE version > {known}");
            found.is_newer = !fetch(conn, &sql).await?.is_empty();
        }
        Ok(found)
    }
}

async fn latest_run(conn: &mut Conn, tables: &Tables) -> sqlx::Result<Option<String>> {
    let dialect = tables.dialect;
    let sql = format!(
        "SELECT lease_name AS name, {} AS holder, {} AS started FROM {} WHERE holder <> '' \
         ORDER BY acquired_at DESC LIMIT 1",
        dialect.bytewise("holder"),
        dialect.micros("acquired_at"),
        tables.leases()
    );
    let Some(row) = fetch(conn, &sql).await?.pop() else { return Ok(None) };
    let minutes = now(conn).await?.saturating_sub(row.int("started")?).max(0) / 60_000_000;
    let lease = quoted(&row.text("name")?, 190);
    let holder = quoted(&row.text("holder")?, 190);
    Ok(Some(format!("The latest run started {minutes} min ago, on lease {lease} by {holder}.")))
}

async fn names(conn: &mut Conn, sql: &str) -> sqlx::Result<Vec<String>> {
    fetch(conn, sql).await?.iter().map(|row| row.text("name")).collect()
}

/// These names with the table prefix, as a list of literals. A prefix has no special character.
pub(super) fn literals(tables: &Tables, names: impl IntoIterator<Item: AsRef<str>>) -> String {
    joined(names, ", ", |name| format!("'{}{name}'", tables.parts().1))
}

/// An expression: the regular expression for a use of one of fence's objects, in SQL that has
/// [`OWN_SCHEMA`], no quotes around names, and a space at each end. A name without a schema counts
/// if the condition `may_be_own` holds.
///
/// It begins with the word that begins every name, so that a search skips the other text. MySQL
/// would otherwise exceed its limit of steps in a long routine.
pub(super) fn use_pattern(tables: &Tables, routines: &[&'static str], may_be_own: &str) -> String {
    const WORD: &str = "fence";
    const BOUNDARY: &str = "[^a-z0-9_.-]";
    let names = objects::relations().chain(routines.iter().copied());
    let endings = joined(names, "|", |name| name.trim_start_matches(WORD).to_owned());
    let start = format!("{}{WORD}", tables.parts().1);
    format!(
        "CONCAT('{WORD}((?<={BOUNDARY}{OWN_SCHEMA}{start})', \
         CASE WHEN {may_be_own} THEN '|(?<={BOUNDARY}{start})' ELSE '' END, \
         ')({endings})[^a-z0-9_]')"
    )
}
