//! The queries that `doctor` runs in addition to the checks of `build`.

use std::time::{Duration, Instant};

use super::{Conn, Migrations, Query, Row, Sql, Tables, fetch, protect::Installed};

/// Reads settings and limits. None of it needs a privilege.
pub trait Diagnostics: Sql + Migrations {
    /// A condition in SQL, and the warning if it is true.
    const RISKY_SETTINGS: &'static [(&'static str, &'static str)];
    /// A condition in SQL: the server has standbys, but commits without waiting for any of them.
    const HAS_ONLY_ASYNC_STANDBYS: Option<&'static str> = None;
    /// Selects `name`, `most` and `used` of each connection limit that applies to this login.
    const CONNECTION_LIMITS: Option<&'static str>;

    /// Selects `place` and `name` of the lease tables that a replica could use by mistake.
    fn lease_tables(schema: &str) -> String;
    /// A warning if this login can write on a read-only server.
    fn risky_privilege(_conn: &mut Conn<Self>) -> impl Query<Option<String>> {
        async { Ok(None) }
    }
    /// What keeps this login from protecting a table, or lets it bypass a protection.
    fn protection_hints(_conn: &mut Conn<Self>) -> impl Query<Vec<String>> {
        async { Ok(Vec::new()) }
    }
    /// Looks on every table for the BEFORE triggers that release 0.4.0 has installed.
    fn obsolete_triggers(_conn: &mut Conn<Self>, _tables: &Tables) -> impl Query<ObsoleteTriggers> {
        async { Ok(ObsoleteTriggers::default()) }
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
pub(crate) async fn round_trip<P: Diagnostics>(
    conn: &mut Conn<P>,
) -> Result<Duration, sqlx::Error> {
    let mut fastest = Duration::MAX;
    for _ in 0..5 {
        let started = Instant::now();
        fetch::<P>(conn, "SELECT 1").await?;
        fastest = fastest.min(started.elapsed());
    }
    Ok(fastest)
}

pub(crate) async fn risky_settings<P: Diagnostics>(
    conn: &mut Conn<P>,
) -> Result<Vec<&'static str>, sqlx::Error> {
    let mut warnings = Vec::new();
    for (condition, warning) in P::RISKY_SETTINGS {
        if holds::<P>(conn, condition).await? {
            warnings.push(*warning);
        }
    }
    Ok(warnings)
}

pub(crate) async fn has_only_async_standbys<P: Diagnostics>(
    conn: &mut Conn<P>,
) -> Result<bool, sqlx::Error> {
    let Some(condition) = P::HAS_ONLY_ASYNC_STANDBYS else { return Ok(false) };
    match holds::<P>(conn, condition).await {
        Err(error) if P::is_denied(&error) => Ok(false),
        found => found,
    }
}

async fn holds<P: Diagnostics>(conn: &mut Conn<P>, condition: &str) -> Result<bool, sqlx::Error> {
    let sql = format!("SELECT 1 FROM (SELECT 1) AS t WHERE {condition}");
    Ok(!fetch::<P>(conn, &sql).await?.is_empty())
}

pub(crate) async fn connection_limits<P: Diagnostics>(
    conn: &mut Conn<P>,
) -> Result<Vec<ConnectionLimit>, sqlx::Error> {
    let Some(sql) = P::CONNECTION_LIMITS else { return Ok(Vec::new()) };
    let limit = |row: &Row<P>| {
        let (most, used) = (row.int("most")?, row.int("used")?);
        Ok(ConnectionLimit { name: row.text("name")?, most, used })
    };
    fetch::<P>(conn, sql).await?.iter().map(limit).collect()
}

pub(crate) async fn other_lease_tables<P: Diagnostics>(
    conn: &mut Conn<P>,
    tables: &Tables,
) -> Result<Vec<String>, sqlx::Error> {
    let (schema, prefix) = tables.parts();
    let schema = schema.trim_matches(P::QUOTE);
    let mut others = Vec::new();
    for row in fetch::<P>(conn, &P::lease_tables(schema)).await? {
        let (place, name) = (row.text("place")?, row.text("name")?);
        if place != schema || name.strip_prefix(prefix) != Some("fenced_job_leases") {
            others.push(if place.is_empty() { name } else { format!("{place}.{name}") });
        }
    }
    others.sort();
    Ok(others)
}
