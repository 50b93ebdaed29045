//! Gives bulk writes two-phase commit.
//!
//! Citus prepares only the connections that it has marked as written. Its COPY, which also runs
//! most forms of `INSERT … SELECT`, does not mark a connection that it reuses from a read. No
//! setting changes that. So before COMMIT, fence sends a DELETE of no rows to each such table.
//!
//! `bulk.sql` checks the catalog for what would make that DELETE fail. It must not catch errors
//! instead: if a link breaks at the start of an EXCEPTION block, Citus 13.2's coordinator crashes.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

use tracing::warn;

use crate::{
    base::text::excerpt,
    db::{Identity, List, Response, Tables, Values, statements},
};

/// Log filters name this target, so it does not follow the module path.
const TARGET: &str = "fence_runtime::backend::postgres::citus::bulk";

/// How many different warnings a process remembers, in order to log each once.
const MOST_WARNINGS: usize = 1000;
const LONGEST_WARNING: usize = 2000;

const RAISE_WARNING: &str = "BEGIN IF current_setting('fence.bulk_warning') <> '' THEN \
    RAISE WARNING '%', current_setting('fence.bulk_warning'); END IF; END";

statements! {
    /// COPY takes this advisory lock on each shard of its table. An ordinary write of a distributed
    /// table takes another mode or none, so it needs no further worker or privilege.
    /// The lock on the table itself excludes those that a foreign key only refers to.
    FIND_BULK_TABLES = "
        WITH own AS MATERIALIZED (
            SELECT * FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock')
        SELECT set_config('fence.bulk_tables',
            COALESCE(string_agg(DISTINCT logicalrelid::oid::text, ' '), ''), true)
        FROM own k
        JOIN pg_dist_shard s ON s.shardid = (k.classid::bigint << 32) | k.objid::bigint
        JOIN pg_dist_partition p USING (logicalrelid)
        WHERE k.locktype = 'advisory' AND k.objsubid = 5
            AND (p.partmethod, p.colocationid) <> ('n', 0)
            AND logicalrelid IN (SELECT relation FROM own)";

    READ_BULK_WARNING = "SELECT current_setting('fence.bulk_warning') AS bulk_warning";
}

/// Precedes COMMIT. It must run as the job's role, because Citus has connections for each role.
pub(crate) fn mark(tables: &Tables) -> List {
    mark_and(tables, || List::of(&[READ_BULK_WARNING], &Values::default()))
}

/// The same for another driver. fence cannot read that response, so the server sends the warning.
pub(crate) fn mark_on_driver(tables: &Tables) -> List {
    mark_and(tables, || block(RAISE_WARNING))
}

fn mark_and(tables: &Tables, report: fn() -> List) -> List {
    if !tables.topology.is_distributed() {
        return List::default();
    }
    List::of(&[FIND_BULK_TABLES], &Values::default())
        .then(block(include_str!("bulk.sql")))
        .then(report())
}

/// Escapes the semicolons, because a response is matched to its statements by counting them.
fn block(body: &str) -> List {
    List::text(format!("DO E'{}'", body.replace('\'', "''").replace(';', "\\073")))
}

/// Logs the tables that [`mark`] could not mark.
pub(crate) fn warn_if_unmarked(tables: &Tables, id: &Identity, response: &Response) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if !tables.topology.is_distributed() {
        return;
    }
    let warning = response.text("bulk_warning").ok().flatten();
    let Some(warning) = warning.filter(|it| !it.is_empty()) else { return };
    let warning = excerpt(warning, LONGEST_WARNING);
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    if logged.len() >= MOST_WARNINGS {
        logged.clear();
    }
    if logged.insert(warning.clone()) {
        warn!(target: TARGET, lease = %id.name, "{warning}");
    }
}
