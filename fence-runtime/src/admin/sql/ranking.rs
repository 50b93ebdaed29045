//! Orders and counts leases by their health. Each query reads the lease rows and the work once.

use super::{
    Select, Tables,
    health::{self, Clock, IS_DISABLED, IS_REMOVED, IS_RETIRED, OK, Work, is_shown},
    join,
    status::{NameFilter, is_used, with_paused_job},
};
use crate::{base::model::status_names::Health, db::Dialect};

/// A lease's place in the order by health and name.
pub(crate) type Rank<'n> = (Health, &'n str);

/// What to do with the leases that a cheap test shows to be healthy, which are most of them.
#[derive(Clone, Copy, PartialEq)]
enum Healthy {
    Omit,
    /// Finished leases form one group with a NULL name. [`counts`] looks up the health of the other
    /// lease rows afterwards.
    Count,
    List,
}

/// A query with a row for each lease: its `lease_name` and `health`, whether it `is_listed` as
/// having unfinished work, those `units`, and how many `lease_rows` were counted for it.
fn ranked(tables: &Tables, clock: &Clock, filter: &NameFilter, healthy: Healthy) -> String {
    let parts = [
        of_leases(tables, clock, filter, healthy),
        of_schedules(tables, clock, filter, healthy),
        of_work(tables, clock, filter),
    ];
    format!(
        "SELECT u.name AS lease_name, MIN(u.health) AS health, MAX(u.is_listed) AS is_listed, \
            SUM(u.units) AS units, SUM(u.lease_rows) AS lease_rows FROM ({}) u GROUP BY u.name",
        parts.join(" UNION ALL ")
    )
}

fn of_leases(tables: &Tables, clock: &Clock, filter: &NameFilter, healthy: Healthy) -> String {
    let dialect = tables.dialect;
    let name = dialect.lease_key();
    let leases = filter.leases(tables, clock, None);
    let all = format!(
        "SELECT {name} AS name, {} AS health, 0 AS is_listed, 0 AS units, 1 AS lease_rows \
         FROM {leases}",
        health::of_lease(tables, clock)
    );
    match healthy {
        Healthy::List => all,
        Healthy::Omit => format!("{all} AND {}", health::is_notable_lease(dialect, clock)),
        Healthy::Count => format!(
            "SELECT {} AS name, {OK} AS health, 0 AS is_listed, 0 AS units, \
                COUNT(*) AS lease_rows FROM {leases} GROUP BY 1",
            health::name_unless_finished(dialect)
        ),
    }
}

fn of_schedules(tables: &Tables, clock: &Clock, filter: &NameFilter, healthy: Healthy) -> String {
    let all = format!(
        "SELECT s.lease_name, {}, 0, 0, 0 FROM {} WHERE {}",
        health::of_schedule(tables, clock),
        health::schedules(tables, clock),
        filter.on(tables, clock, "s.lease_name", None)
    );
    if healthy == Healthy::List {
        return all;
    }
    format!("{all} AND {}", health::is_notable_schedule(tables, clock))
}

/// With a filter for a job, `units` has only that job's work.
fn of_work(tables: &Tables, clock: &Clock, filter: &NameFilter) -> String {
    let Work { health, is_listed, .. } = health::of_work(tables, clock);
    let mut is_counted = is_listed.clone();
    if filter.with_job.is_some() {
        let name = health::name_among(tables, "w", filter.with_job.iter());
        is_counted += &format!(" AND {name} IS NOT NULL");
    }
    format!(
        "SELECT w.lease_name, MIN({health}), MAX(CASE WHEN {is_listed} THEN 1 ELSE 0 END), \
            SUM(CASE WHEN {is_counted} THEN w.units ELSE 0 END), 0 \
         FROM {} WHERE {} AND {} GROUP BY w.lease_name",
        health::work(tables, clock),
        filter.on(tables, clock, "w.lease_name", None),
        is_shown(tables)
    )
}

fn is_after(dialect: Dialect, after: Option<Rank<'_>>) -> String {
    let (rank, name) = after.map_or((0, ""), |(health, name)| (health as u8, name));
    format!("(r.health, r.lease_name) > ({rank}, {})", dialect.key(name))
}

/// Names ordered by health.
pub(crate) fn by_health(
    tables: &Tables,
    clock: &Clock,
    filter: &NameFilter,
    wanted: &[Health],
    has_unfinished: Option<bool>,
    after: Option<Rank<'_>>,
    limit: usize,
) -> Select<(Option<Health>, String)> {
    let healthy = if wanted.contains(&Health::Ok) { Healthy::List } else { Healthy::Omit };
    let listed = has_unfinished.map(|it| format!(" AND r.is_listed = {}", u8::from(it)));
    let listed = listed.unwrap_or_default();
    let sql = format!(
        "SELECT r.health AS health, r.lease_name AS name FROM ({}) r \
         WHERE r.health IN ({}){listed} AND {} ORDER BY 1, 2 LIMIT {limit}",
        ranked(tables, clock, filter, healthy),
        join(wanted.iter().map(|health| (*health as u8).to_string())),
        is_after(tables.dialect, after)
    );
    Select { sql, decode: |row| Ok((Some(health::decode(row)?), row.text("name")?)) }
}

/// One named lease, or the other leases of one health. Only `lease_rows` includes the finished
/// leases that have no open work and no unhealthy schedule.
pub(crate) struct LeaseCount {
    pub(crate) health: Health,
    pub(crate) name: Option<String>,
    pub(crate) leases: u64,
    /// Those of them that have a lease row.
    pub(crate) used: u64,
    /// Those whose row is paused. While everything is paused, every row is.
    pub(crate) paused: u64,
    /// Those that a run holds.
    pub(crate) held: u64,
    /// Those that have unfinished work.
    pub(crate) listed: u64,
    /// Their units of unfinished work.
    pub(crate) units: u64,
    /// The sum over all results is the number of all lease rows.
    pub(crate) lease_rows: u64,
}

/// Of each health but `Ok`, the first `named` leases that follow `after` have a row of their own.
/// Those rows are in the order of [`by_health`].
pub(crate) fn counts(
    tables: &Tables,
    clock: &Clock,
    filter: &NameFilter,
    after: Option<Rank<'_>>,
    named: usize,
) -> Select<LeaseCount> {
    let dialect = tables.dialect;
    let is_used = is_used(dialect);
    let own_health = health::of_lease(tables, clock);
    // The limit keeps the server from computing the health again for each of its uses below.
    let leases = format!(
        "SELECT g.lease_name, g.is_listed, g.units, g.lease_rows, \
            CASE WHEN {is_used} IS NOT TRUE THEN g.health \
                WHEN {own_health} < g.health THEN {own_health} ELSE g.health END AS health, \
            CASE WHEN {is_used} THEN 1 ELSE 0 END AS used, \
            CASE WHEN {} THEN 1 ELSE 0 END AS held, \
            CASE WHEN {is_used} AND {} THEN 1 ELSE 0 END AS paused FROM ({}) g{} LIMIT {}",
        health::is_held(dialect, clock),
        health::is_lease_paused(clock),
        ranked(tables, clock, filter, Healthy::Count),
        health::lease_of(tables, "g"),
        i32::MAX
    );
    let may_be_named =
        format!("CASE WHEN r.health < {OK} AND {} THEN 1 ELSE 0 END", is_after(dialect, after));
    let numbered = format!(
        "SELECT r.*, {may_be_named} AS may_be_named, ROW_NUMBER() OVER ( \
            PARTITION BY r.health, {may_be_named} ORDER BY r.lease_name) AS place FROM ({leases}) r"
    );
    let sums = ["used", "held", "paused", "is_listed", "units", "lease_rows"]
        .map(|column| format!("{} AS {column}", dialect.to_integer(&format!("SUM(c.{column})"))));
    let sql = format!(
        "SELECT c.health AS health, \
            CASE WHEN c.may_be_named = 1 AND c.place <= {named} THEN c.lease_name END AS name, \
            COUNT(c.lease_name) AS leases, {} FROM ({numbered}) c GROUP BY 1, 2 ORDER BY 1, 2",
        sums.join(", ")
    );
    Select {
        sql,
        decode: |row| {
            Ok(LeaseCount {
                health: health::decode(row)?,
                name: row.opt_text("name")?,
                leases: row.count("leases")?,
                used: row.count("used")?,
                held: row.count("held")?,
                listed: row.count("is_listed")?,
                units: row.count("units")?,
                lease_rows: row.count("lease_rows")?,
                paused: row.count("paused")?,
            })
        },
    }
}

/// The numbers of leases that only their jobs' rows show.
#[derive(Default)]
pub(crate) struct ByJobs {
    /// They have a schedule, and no lease row yet.
    pub(crate) unused: u64,
    /// They have a paused job, and are not in [`LeaseCount::paused`].
    pub(crate) paused: u64,
    pub(crate) retired: u64,
    pub(crate) disabled: u64,
}

pub(crate) fn by_jobs(tables: &Tables, clock: &Clock, filter: &NameFilter) -> Select<ByJobs> {
    let matches = filter.on(tables, clock, "s.lease_name", None);
    let is_used = is_used(tables.dialect);
    let lease = health::lease_of(tables, "s");
    let count = format!("SELECT COUNT(DISTINCT s.lease_name) FROM {} s", tables.schedules());
    // A job that has succeeded has held its lease.
    let unused = format!(
        "{count}{lease} WHERE s.succeeded_at IS NULL AND {matches} AND {is_used} IS NOT TRUE"
    );
    // One pass counts both.
    let idle = format!(
        "SELECT COUNT(DISTINCT CASE WHEN {IS_REMOVED} THEN s.lease_name END) AS retired, \
            COUNT(DISTINCT CASE WHEN {IS_DISABLED} THEN s.lease_name END) AS disabled \
         FROM {} s WHERE {IS_RETIRED} AND {matches}",
        tables.schedules()
    );
    let paused = match with_paused_job(tables, clock) {
        Some(leases) => format!(
            "SELECT COUNT(CASE WHEN {is_used} AND NOT ({}) THEN 1 END) \
             FROM ({leases}) s{lease} WHERE {matches}",
            health::is_lease_paused(clock)
        ),
        None => tables.dialect.to_integer("0"),
    };
    Select {
        sql: format!("SELECT ({unused}) AS unused, ({paused}) AS paused, i.* FROM ({idle}) i"),
        decode: |row| {
            Ok(ByJobs {
                unused: row.count("unused")?,
                paused: row.count("paused")?,
                retired: row.count("retired")?,
                disabled: row.count("disabled")?,
            })
        },
    }
}
