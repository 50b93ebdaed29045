//! The queries that `doctor` runs in addition to the checks of `build`.

use async_trait::async_trait;

use std::time::{Duration, Instant};

use super::{Conn, Migrations, Row, Sql, Tables, fetch, protect::Installed};

/// Reads settings and limits. None of it needs a privilege.
#[async_trait]
pub trait Diagnostics: Sql + Migrations {
    /// A condition in SQL, and the warning if it is true.
    fn risky_settings(&self) -> &'static [(&'static str, &'static str)];
    /// A condition in SQL: the server has standbys, but commits without waiting for any of them.
    fn has_only_async_standbys(&self) -> Option<&'static str> {
        None
    }
    /// Selects `name`, `most` and `used` of each connection limit that applies to this login.
    fn select_connection_limits(&self) -> Option<&'static str> {
        None
    }

    /// Selects `place` and `name` of the lease tables that a replica could use by mistake.
    fn lease_tables(&self, schema: &str) -> String;
    /// A warning if this login can write on a read-only server.
    async fn risky_privilege(&self, _conn: &mut Conn) -> sqlx::Result<Option<String>> {
        Ok(None)
    }
    /// What keeps this login from protecting a table, or lets it bypass a protection.
    async fn protection_hints(&self, _conn: &mut Conn) -> sqlx::Result<Vec<String>> {
        Ok(Vec::new())
    }
    /// Looks on every table for the BEFORE triggers that release 0.4.0 has installed.
    async fn obsolete_triggers(
        &self,
        _conn: &mut Conn,
        _tables: &Tables,
    ) -> sqlx::Result<ObsoleteTriggers> {
        Ok(ObsoleteTriggers::default())
    }
}

#[derive(Default)]
pub struct ObsoleteTriggers {
    pub(crate) found: Vec<Installed>,
    /// The login lacks the privilege to see the triggers of every table.
    pub(crate) may_be_hidden: bool,
}

pub(crate) struct ConnectionLimit {
    pub(crate) name: String,
    pub(crate) most: i64,
    pub(crate) used: i64,
}

/// The fastest of five, so that a stall of this process does not count.
pub(crate) async fn round_trip(conn: &mut Conn) -> Result<Duration, sqlx::Error> {
    let mut fastest = Duration::MAX;
    for _ in 0..5 {
        let started = Instant::now();
        fetch(conn, "SELECT 1").await?;
        fastest = fastest.min(started.elapsed());
    }
    Ok(fastest)
}

pub(crate) async fn risky_settings(conn: &mut Conn) -> Result<Vec<&'static str>, sqlx::Error> {
    let mut warnings = Vec::new();
    for (condition, warning) in conn.dialect().risky_settings() {
        if holds(conn, condition).await? {
            warnings.push(*warning);
        }
    }
    Ok(warnings)
}

pub(crate) async fn has_only_async_standbys(conn: &mut Conn) -> Result<bool, sqlx::Error> {
    let dialect = conn.dialect();
    let Some(condition) = dialect.has_only_async_standbys() else { return Ok(false) };
    match holds(conn, condition).await {
        Err(error) if dialect.is_denied(&error) => Ok(false),
        found => found,
    }
}

async fn holds(conn: &mut Conn, condition: &str) -> Result<bool, sqlx::Error> {
    let sql = format!("SELECT 1 FROM (SELECT 1) AS t WHERE {condition}");
    Ok(!fetch(conn, &sql).await?.is_empty())
}

pub(crate) async fn connection_limits(
    conn: &mut Conn,
) -> Result<Vec<ConnectionLimit>, sqlx::Error> {
    let Some(sql) = conn.dialect().select_connection_limits() else { return Ok(Vec::new()) };
    let limit = |row: &Row| {
        let (most, used) = (row.int("most")?, row.int("used")?);
        Ok(ConnectionLimit { name: row.text("name")?, most, used })
    };
    fetch(conn, sql).await?.iter().map(limit).collect()
}

pub(crate) async fn other_lease_tables(
    conn: &mut Conn,
    tables: &Tables,
) -> Result<Vec<String>, sqlx::Error> {
    let (schema, prefix) = tables.parts();
    let schema = schema.trim_matches(tables.dialect.quote());
    let mut others = Vec::new();
    for row in fetch(conn, &tables.dialect.lease_tables(schema)).await? {
        let (place, name) = (row.text("place")?, row.text("name")?);
        if place != schema || name.strip_prefix(prefix) != Some("fenced_job_leases") {
            others.push(if place.is_empty() { name } else { format!("{place}.{name}") });
        }
    }
    others.sort();
    Ok(others)
}
