//! The queries that `doctor` runs in addition to the checks of `build`.

use std::time::{Duration, Instant};

use sqlx::{AssertSqlSafe, Executor};

use super::{Conn, GENERATIONS, Migrations, Portable, Tables, sql::RowOf};

/// Reads settings and limits. None of it needs a privilege.
pub trait Diagnostics: Portable + Migrations {
    /// A condition in SQL, and the warning if it is true.
    const RISKY_SETTINGS: &'static [(&'static str, &'static str)];
    /// Selects `name`, `most` and `used` of each connection limit that applies to this login.
    const CONNECTION_LIMITS: Option<&'static str>;

    /// Selects `place` and `name` of the lease tables that a replica could use by mistake.
    fn lease_tables(schema: &str) -> String;
}

pub(crate) struct ConnectionLimit {
    pub(crate) name: String,
    pub(crate) most: i64,
    pub(crate) used: i64,
}

/// A table that only some features need.
pub(crate) struct OptionalTable {
    pub(crate) name: &'static str,
    pub(crate) needed_for: &'static str,
    pub(crate) privileges: &'static str,
}

const ALL: &str = "SELECT, INSERT, UPDATE, DELETE";

pub(crate) const OPTIONAL_TABLES: [OptionalTable; 4] = [
    OptionalTable {
        name: GENERATIONS,
        needed_for: "generations",
        privileges: "SELECT, INSERT, UPDATE",
    },
    OptionalTable {
        name: "fenced_job_state",
        needed_for: "schedules and retries",
        privileges: ALL,
    },
    OptionalTable {
        name: "fenced_job_requests",
        needed_for: "triggers and reruns",
        privileges: ALL,
    },
    OptionalTable { name: "fenced_job_history", needed_for: "history", privileges: ALL },
];

pub(crate) enum Access {
    Full,
    Denied,
    Missing,
}

/// Without a transaction, which some of the settings under test would break.
async fn select<P: Diagnostics>(
    conn: &mut Conn<P>,
    sql: &str,
) -> Result<Vec<RowOf<P>>, sqlx::Error> {
    P::executor(conn).fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await
}

/// Ends the transaction of a check that failed, if one is open.
pub(crate) async fn roll_back<P: Diagnostics>(conn: &mut Conn<P>) {
    let _ = select::<P>(conn, "ROLLBACK").await;
}

/// The fastest of five, so that a stall of this process does not count.
pub(crate) async fn round_trip<P: Diagnostics>(
    conn: &mut Conn<P>,
) -> Result<Duration, sqlx::Error> {
    let mut fastest = Duration::MAX;
    for _ in 0..5 {
        let started = Instant::now();
        select::<P>(conn, "SELECT 1").await?;
        fastest = fastest.min(started.elapsed());
    }
    Ok(fastest)
}

pub(crate) async fn risky_settings<P: Diagnostics>(
    conn: &mut Conn<P>,
) -> Result<Vec<&'static str>, sqlx::Error> {
    let mut warnings = Vec::new();
    for (condition, warning) in P::RISKY_SETTINGS {
        let sql = format!("SELECT 1 FROM (SELECT 1) AS t WHERE {condition}");
        warnings.extend(select::<P>(conn, &sql).await?.first().map(|_| warning));
    }
    Ok(warnings)
}

pub(crate) async fn connection_limits<P: Diagnostics>(
    conn: &mut Conn<P>,
) -> Result<Vec<ConnectionLimit>, sqlx::Error> {
    let Some(sql) = P::CONNECTION_LIMITS else { return Ok(Vec::new()) };
    let limit = |row: &RowOf<P>| {
        let number = |column| P::int(row, column)?.ok_or(sqlx::Error::RowNotFound);
        let name = P::string(row, "name")?.unwrap_or_default();
        Ok(ConnectionLimit { name, most: number("most")?, used: number("used")? })
    };
    select::<P>(conn, sql).await?.iter().map(limit).collect()
}

pub(crate) async fn other_lease_tables<P: Diagnostics>(
    conn: &mut Conn<P>,
    tables: &Tables,
) -> Result<Vec<String>, sqlx::Error> {
    let (schema, prefix) = tables.parts();
    let schema = schema.trim_matches(P::QUOTE);
    let mut others = Vec::new();
    for row in select::<P>(conn, &P::lease_tables(schema)).await? {
        let place = P::string(&row, "place")?.unwrap_or_default();
        let name = P::string(&row, "name")?.unwrap_or_default();
        if place != schema || name.strip_prefix(prefix) != Some("fenced_job_leases") {
            others.push(if place.is_empty() { name } else { format!("{place}.{name}") });
        }
    }
    others.sort();
    Ok(others)
}

pub(crate) async fn exists<P: Diagnostics>(
    conn: &mut Conn<P>,
    tables: &Tables,
    table: &str,
) -> Result<bool, sqlx::Error> {
    P::has_column(conn, tables, table, "lease_name").await
}

/// EXPLAIN checks a statement's privileges without running it.
pub(crate) async fn access<P: Diagnostics>(
    conn: &mut Conn<P>,
    tables: &Tables,
    table: &OptionalTable,
) -> Result<Access, sqlx::Error> {
    // MySQL's catalog hides a table from a user without any privilege on it, so try it anyway.
    let is_listed = exists::<P>(conn, tables, table.name).await?;
    let name = tables.name(table.name);
    for (verb, rest) in [
        ("INSERT", format!("INTO {name} SELECT * FROM {name}")),
        ("UPDATE", format!("{name} SET lease_name = lease_name")),
        ("DELETE", format!("FROM {name}")),
    ] {
        if !table.privileges.contains(verb) {
            continue;
        }
        match select::<P>(conn, &format!("EXPLAIN {verb} {rest} WHERE lease_name = ''")).await {
            Ok(_) => {}
            Err(error) if P::is_denied(&error) => return Ok(Access::Denied),
            Err(sqlx::Error::Database(_)) if !is_listed => return Ok(Access::Missing),
            Err(error) => return Err(error),
        }
    }
    Ok(Access::Full)
}
