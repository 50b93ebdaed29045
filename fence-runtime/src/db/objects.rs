//! Everything that fence creates, apart from triggers, and the privileges on its tables.
//!
//! The start-up check, the GRANT that it prints, and `fence uninstall` all use these lists.

pub(super) struct Table {
    /// Without the schema and the table prefix.
    pub(super) name: &'static str,
    /// What every service needs. Empty if the table may be missing.
    pub(super) of_service: Privileges,
    /// What an operator needs for all actions.
    pub(super) of_operator: Privileges,
}

type Privileges = &'static [&'static str];

const READ: Privileges = &["SELECT"];
const ADD: Privileges = &["SELECT", "INSERT"];
const ADD_AND_UPDATE: Privileges = &["SELECT", "INSERT", "UPDATE"];
const ADD_AND_DELETE: Privileges = &["SELECT", "INSERT", "DELETE"];
const DELETE: Privileges = &["SELECT", "DELETE"];
const WRITE: Privileges = &["SELECT", "INSERT", "UPDATE", "DELETE"];

pub(super) const LEASES: &str = "fenced_job_leases";
/// Only release 0.11.0 uses it. The GRANT has it for a rolling deploy, but nothing checks it.
pub(super) const PERIOD_READERS: &str = "fenced_job_period_readers";
/// The records of `.migrate()`. A service's own migration tool does not create them.
pub(super) const MIGRATIONS: &str = "fenced_job_migrations";

/// The tables of all databases and formats. No migration drops one.
pub(super) const TABLES: &[Table] = &[
    table(LEASES, ADD_AND_UPDATE, ADD_AND_UPDATE),
    table("fenced_job_receipts", ADD_AND_DELETE, READ),
    table("fenced_job_done", ADD_AND_DELETE, READ),
    table("fenced_job_generations", ADD_AND_UPDATE, READ),
    table("fenced_job_history", WRITE, ADD),
    table("fenced_job_steps", ADD_AND_DELETE, DELETE),
    table("fenced_job_schedules", WRITE, WRITE),
    table("fenced_job_names", WRITE, READ),
    table("fenced_job_spans", WRITE, WRITE),
    table("fenced_job_work", WRITE, WRITE),
    table("fenced_job_import", READ, READ),
    table("fenced_job_live_names", WRITE, DELETE),
    table("fenced_job_delays", ADD_AND_DELETE, READ),
    table(PERIOD_READERS, ADD, READ),
    optional(MIGRATIONS),
    // The import reads these two. On SQLite, migration 8 rebuilds the first through the third.
    optional("fenced_job_state"),
    optional("fenced_job_requests"),
    optional("fenced_job_state_6"),
    optional("fenced_job_home"),
    optional("fenced_job_repair"),
    optional("fenced_job_citus"),
    optional("fence_citus_probe"),
    // Left by a test that was killed.
    optional("fenced_job_test_writes"),
];

pub(super) const VIEWS: &[&str] = &["fenced_job_leases_readable", "fenced_job_format"];

pub(super) const POSTGRES_ROUTINES: &[&str] = &[
    "fence_acquire_v1",
    "fence_begin_v1",
    "fence_release_v1",
    "fence_reject_v1",
    "fence_record_test_write",
];

pub(super) const MYSQL_ROUTINES: &[&str] = &[
    "fence_start_v1",
    "fence_begin_v1",
    "fence_resume_v1",
    "fence_commit_v1",
    "fence_commit_done_v1",
    "fence_commit_logged_v1",
    // Format 1.
    "fence_end_v1",
];

const fn table(name: &'static str, of_service: Privileges, of_operator: Privileges) -> Table {
    Table { name, of_service, of_operator }
}

const fn optional(name: &'static str) -> Table {
    table(name, &[], &[])
}

/// The names of the tables that every fence needs.
pub(super) fn in_use() -> impl Iterator<Item = &'static str> {
    let granted = TABLES.iter().filter(|table| !table.of_service.is_empty());
    granted.map(|table| table.name).filter(|name| *name != PERIOD_READERS)
}

/// The names of all tables and views.
pub(super) fn relations() -> impl Iterator<Item = &'static str> {
    TABLES.iter().map(|table| table.name).chain(VIEWS.iter().copied())
}
