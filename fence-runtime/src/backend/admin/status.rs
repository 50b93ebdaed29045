//! Pages and counts of leases. A lease exists if it has a lease row or a state row.

use super::{
    Select, Sql, Tables, columns,
    health::{self, Clock, IS_RETIRED, Job, is_listed},
    join, keys, starts_with, unfinished, up_to_prefix,
};
use crate::{
    backend::LeaseRow,
    model::{
        pauses::RULE,
        status_names::{Health, Obstacle},
    },
};

/// How many schedules, and how many other units of work, are listed for a lease.
const JOBS_LISTED: usize = 20;

/// On MySQL, an acquire that did not succeed leaves a row with token 0. The pause of a job has a
/// row that is no lease.
fn is_used<P: Sql>() -> String {
    let is_rule = starts_with::<P>(P::LEASE_KEY, RULE);
    format!("((l.fence_token > 0 OR l.paused IS NOT NULL) AND NOT ({is_rule}))")
}

/// The names and reasons for [`Pauses`](crate::model::pauses::Pauses).
pub(crate) fn pauses<P: Sql>(tables: &Tables) -> Select<P, (String, String)> {
    let sql = format!(
        "SELECT l.lease_name AS name, {} AS reason FROM {} l WHERE {} AND l.paused IS NOT NULL",
        P::bytewise("l.paused"),
        tables.leases(),
        starts_with::<P>(P::LEASE_KEY, RULE)
    );
    Select { sql, decode: |row| Ok((row.text("name")?, row.text("reason")?)) }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct NameFilter {
    pub(crate) prefix: String,
    pub(crate) search: String,
    pub(crate) lease: Option<String>,
    pub(crate) with_job: Option<String>,
    pub(crate) is_paused: bool,
    pub(crate) has_retired_job: bool,
}

impl NameFilter {
    pub(super) fn on<P: Sql>(
        &self,
        tables: &Tables,
        clock: &Clock,
        column: &str,
        after: Option<&str>,
    ) -> String {
        // Of two lower bounds, SQLite would seek to only one.
        let mut sql = match after.filter(|after| **after >= *self.prefix) {
            Some(after) => format!("{column} > {}", P::key(after)),
            None if self.prefix.is_empty() => "1 = 1".to_owned(),
            None => format!("{column} >= {}", P::key(&self.prefix)),
        };
        sql += &up_to_prefix::<P>(column, &self.prefix);
        if !self.search.is_empty() {
            sql += &format!(" AND {}", P::contains(column, &self.search));
        }
        sql.extend(self.lease.iter().map(|lease| format!(" AND {column} = {}", P::key(lease))));
        let with_job =
            |test: &str| format!("SELECT lease_name FROM {} s WHERE {test}", tables.state());
        if self.is_paused && clock.pauses.of_all().is_none() {
            let mut paused =
                format!("SELECT lease_name FROM {} WHERE paused IS NOT NULL", tables.leases());
            if clock.has_schedules && !clock.pauses.is_empty() {
                let test = format!("{} AND NOT {IS_RETIRED}", health::is_job_paused::<P>(clock));
                paused = format!("SELECT lease_name FROM ({paused} UNION {}) p", with_job(&test));
            }
            sql += &format!(" AND {column} IN ({paused})");
        }
        let job = self.with_job.iter().map(|job| format!("s.job = {}", P::key(job)));
        for test in job.chain(self.has_retired_job.then(|| IS_RETIRED.to_owned())) {
            sql += &format!(" AND {column} IN ({})", with_job(&test));
        }
        sql
    }

    /// The matching lease rows, to follow `FROM`.
    pub(super) fn leases<P: Sql>(
        &self,
        tables: &Tables,
        clock: &Clock,
        after: Option<&str>,
    ) -> String {
        let (index, matches) =
            (P::force_index("PRIMARY"), self.on::<P>(tables, clock, P::LEASE_KEY, after));
        format!("{} l{index} WHERE {} AND {matches}", tables.leases(), is_used::<P>())
    }
}

pub(super) fn state_with_leases<P: Sql>(tables: &Tables) -> String {
    let (state, leases, index) = (tables.state(), tables.leases(), P::force_index("PRIMARY"));
    format!("{state} s LEFT JOIN {leases} l{index} ON l.lease_name = s.lease_name")
}

/// Names in byte order.
pub(crate) fn names<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &NameFilter,
    after: Option<&str>,
    limit: usize,
) -> Select<P, (Option<Health>, String)> {
    let (key, leases) = (P::LEASE_KEY, filter.leases::<P>(tables, clock, after));
    let mut sql = format!("SELECT {key} AS name FROM {leases} ORDER BY 1 LIMIT {limit}");
    if clock.has_schedules {
        sql = format!(
            "SELECT a.name AS name FROM ({sql}) a UNION SELECT b.name FROM \
             (SELECT DISTINCT s.lease_name AS name FROM {} s WHERE {} ORDER BY 1 LIMIT {limit}) b \
             ORDER BY 1 LIMIT {limit}",
            tables.state(),
            filter.on::<P>(tables, clock, "s.lease_name", after)
        );
    }
    Select { sql, decode: |row| Ok((None, row.text("name")?)) }
}

/// A table of `name` and `health`. Unless `with_ok`, it lacks most healthy leases.
fn ranked<P: Sql>(tables: &Tables, clock: &Clock, filter: &NameFilter, with_ok: bool) -> String {
    let only = |test: String| if with_ok { String::new() } else { format!(" AND {test}") };
    let mut rows = format!(
        "SELECT {} AS name, {} AS health FROM {}{}",
        P::LEASE_KEY,
        health::of_lease::<P>(tables, clock),
        filter.leases::<P>(tables, clock, None),
        only(health::is_notable_lease::<P>(clock))
    );
    if clock.has_schedules {
        rows += &format!(
            " UNION ALL SELECT s.lease_name, {} FROM {} WHERE {}{} AND {}",
            health::of_job::<P>(clock).health,
            state_with_leases::<P>(tables),
            filter.on::<P>(tables, clock, "s.lease_name", None),
            only(health::is_notable_job::<P>(clock)),
            is_listed(tables)
        );
    }
    format!("(SELECT u.name AS name, MIN(u.health) AS health FROM ({rows}) u GROUP BY u.name) r")
}

/// Names ordered by health.
pub(crate) fn by_health<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &NameFilter,
    wanted: &[Health],
    after: Option<(Health, &str)>,
    limit: usize,
) -> Select<P, (Option<Health>, String)> {
    let (rank, name) = after.map_or((0, ""), |(health, name)| (health as u8, name));
    let sql = format!(
        "SELECT r.health AS health, r.name AS name FROM {} WHERE r.health IN ({}) \
         AND (r.health, r.name) > ({rank}, {}) ORDER BY 1, 2 LIMIT {limit}",
        ranked::<P>(tables, clock, filter, wanted.contains(&Health::Ok)),
        join(wanted.iter().map(|health| (*health as u8).to_string())),
        P::key(name)
    );
    Select { sql, decode: |row| Ok((Some(health::decode(row)?), row.text("name")?)) }
}

/// The number of leases of each health but `Ok`. The rows without a health add up to the total.
pub(crate) fn counts<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &NameFilter,
) -> Select<P, (Option<Health>, u64)> {
    let mut sql = format!(
        "SELECT r.health AS health, COUNT(*) AS n FROM {} WHERE r.health < {} GROUP BY r.health \
         UNION ALL SELECT NULL, COUNT(*) FROM {}",
        ranked::<P>(tables, clock, filter, false),
        health::OK,
        filter.leases::<P>(tables, clock, None)
    );
    if clock.has_schedules {
        // A job with an owner token has held its lease, so the lease row is counted above.
        sql += &format!(
            " UNION ALL SELECT NULL, COUNT(DISTINCT s.lease_name) FROM {} \
             WHERE s.owner_token IS NULL AND {} AND {} IS NOT TRUE",
            state_with_leases::<P>(tables),
            filter.on::<P>(tables, clock, "s.lease_name", None),
            is_used::<P>()
        );
    }
    Select { sql, decode: |row| Ok((health::decode(row).ok(), row.count("n")?)) }
}

/// The number of leases that are paused, of those with a retired job, and of unfinished units.
pub(crate) fn facts<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &NameFilter,
) -> Select<P, [u64; 3]> {
    let (mut retired, mut unfinished) = ("0".to_owned(), "0".to_owned());
    if clock.has_schedules {
        let (state, matches) =
            (tables.state(), filter.on::<P>(tables, clock, "s.lease_name", None));
        retired = format!(
            "SELECT COUNT(DISTINCT s.lease_name) FROM {state} s WHERE {IS_RETIRED} AND {matches}"
        );
        let filter = unfinished::Filter {
            job: filter.with_job.clone(),
            names: filter.clone(),
            ..Default::default()
        };
        unfinished = unfinished::total::<P>(tables, clock, &filter).sql;
    }
    let sql = format!(
        "SELECT (SELECT COUNT(*) FROM {}) AS paused, \
            ({retired}) AS retired, ({unfinished}) AS unfinished",
        NameFilter { is_paused: true, ..filter.clone() }.leases::<P>(tables, clock, None)
    );
    Select {
        sql,
        decode: |row| Ok([row.count("paused")?, row.count("retired")?, row.count("unfinished")?]),
    }
}

pub(crate) fn leases<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    names: &[String],
) -> Select<P, (Health, LeaseRow)> {
    let each = |names: &str, suffix: &str, read: fn(&str) -> String| {
        join(names.split(' ').map(|name| format!("{} AS {name}{suffix}", read(name))))
    };
    let sql = format!(
        "SELECT {} AS health, {} - {} AS remaining_us, fence_token, {}, {} FROM {} l \
         WHERE l.lease_name IN ({}) AND {}",
        health::of_lease::<P>(tables, clock),
        P::micros("leased_until"),
        clock.now,
        each("lease_name owner_token holder progress outcome paused", "", P::bytewise),
        each("leased_until acquired_at renewed_at ended_at succeeded_at", "_us", P::micros),
        tables.leases(),
        keys::<P>(names),
        is_used::<P>()
    );
    Select { sql, decode: |row| Ok((health::decode(row)?, LeaseRow::decode(row)?)) }
}

/// A state row, with what the lease row implies about its latest attempt.
pub(crate) struct JobRow {
    pub(crate) lease: String,
    pub(crate) job: String,
    pub(crate) unit: String,
    pub(crate) health: Health,
    pub(crate) schedule: Option<String>,
    pub(crate) next_at: Option<i64>,
    pub(crate) backlog: u64,
    pub(crate) skipped: Option<String>,
    pub(crate) given_up: Option<String>,
    pub(crate) work_key: Option<String>,
    pub(crate) attempts: u64,
    pub(crate) max_attempts: Option<u64>,
    pub(crate) retry_at: Option<i64>,
    pub(crate) outcome: Option<String>,
    pub(crate) checkpoint: Option<String>,
    pub(crate) obstacle: Option<Obstacle>,
    pub(crate) is_running: bool,
    pub(crate) is_hung: bool,
    pub(crate) is_exhausted: bool,
    /// How many state rows the lease has, listed or not.
    pub(crate) of_lease: u64,
}

pub(crate) fn jobs<P: Sql>(tables: &Tables, clock: &Clock, names: &[String]) -> Select<P, JobRow> {
    let Job { is_running, is_hung, is_exhausted, outcome, retry_at, health, .. } =
        health::of_job::<P>(clock);
    let heir = health::heir::<P>(tables);
    let job = format!("CASE WHEN s.unit LIKE 'unfinished%' THEN {heir} ELSE s.job END");
    let (obstacle, is_listed) =
        (health::work_obstacle::<P>(tables, clock, &job), is_listed(tables));
    let computed =
        "health outcome given_up retry_at obstacle is_running is_hung is_exhausted of_lease";
    let stored = "lease_name job unit schedule checkpoint next_at backlog skipped work_key \
                  attempts max_attempts";
    let sql = format!(
        "SELECT {}, {} FROM (SELECT j.*, COUNT(*) OVER (PARTITION BY j.lease_name) AS of_lease, \
            ROW_NUMBER() OVER (PARTITION BY j.lease_name, j.is_other \
                ORDER BY j.health, j.job, j.unit) AS place \
            FROM (SELECT {}, s.unit <> 'schedule' AS is_other, {health} AS health, \
                {outcome} AS outcome, s.given_up AS given_up, {retry_at} AS retry_at, \
                {obstacle} AS obstacle, \
                CASE WHEN {is_running} THEN 1 ELSE 0 END AS is_running, \
                CASE WHEN {is_hung} THEN 1 ELSE 0 END AS is_hung, \
                CASE WHEN {is_exhausted} THEN 1 ELSE 0 END AS is_exhausted \
                FROM {} WHERE s.lease_name IN ({}) AND {is_listed}) j) r \
         WHERE r.place <= {JOBS_LISTED} ORDER BY r.is_other, r.job, r.unit",
        columns("r", stored),
        columns("r", computed),
        columns("s", stored),
        state_with_leases::<P>(tables),
        keys::<P>(names)
    );
    Select {
        sql,
        decode: |row| {
            Ok(JobRow {
                lease: row.text("lease_name")?,
                job: row.text("job")?,
                unit: row.text("unit")?,
                health: health::decode(row)?,
                schedule: row.opt_text("schedule")?,
                next_at: row.opt_int("next_at")?,
                backlog: row.count("backlog")?,
                skipped: row.opt_text("skipped")?,
                given_up: row.opt_text("given_up")?,
                work_key: row.opt_text("work_key")?,
                attempts: row.count("attempts")?,
                max_attempts: row.opt_int("max_attempts")?.map(i64::unsigned_abs),
                retry_at: row.opt_int("retry_at")?,
                outcome: row.opt_text("outcome")?,
                checkpoint: row.opt_text("checkpoint")?,
                obstacle: health::decode_obstacle(row)?,
                is_hung: row.int("is_hung")? != 0,
                is_running: row.int("is_running")? != 0,
                is_exhausted: row.int("is_exhausted")? != 0,
                of_lease: row.count("of_lease")?,
            })
        },
    }
}
