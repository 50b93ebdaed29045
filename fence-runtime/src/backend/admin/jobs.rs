//! Sums by job. Only the state rows that may be unhealthy are joined with their leases.

use super::{
    Row, Select, Sql, Tables,
    health::{self, Clock, FAILING, IS_RETIRED, Job, is_listed},
    status::state_with_leases,
    unfinished::{Filter, is_unfinished},
};
use crate::{
    model::status_names::Health,
    plan::{CONTINUOUS, SUCCEEDED_AT},
};

/// A part of a job's sums. Each query fills the columns that it knows.
pub(crate) struct JobPart {
    /// Empty for the leases that belong to no job.
    pub(crate) job: String,
    /// With the number of leases that have it.
    pub(crate) health: Option<(Health, u64)>,
    pub(crate) schedules: u64,
    pub(crate) retired: u64,
    pub(crate) with_pause: u64,
    pub(crate) late: u64,
    pub(crate) unfinished: u64,
    pub(crate) requests: u64,
    pub(crate) requested_at: Option<i64>,
    pub(crate) next_at: Option<i64>,
    pub(crate) succeeded_at: Option<i64>,
}

const COLUMNS: &str = "health leases schedules retired with_pause late unfinished requests \
                       requested_at next_at succeeded_at";

fn select<P: Sql>(job: &str, known: &[(&str, &str)], rest: &str) -> Select<P, JobPart> {
    let column = |name: &str| {
        let value = known.iter().find(|it| it.0 == name).map_or("NULL", |it| it.1);
        format!(", {} AS {name}", P::to_integer(value))
    };
    let columns = String::from_iter(COLUMNS.split_whitespace().map(column));
    Select { sql: format!("SELECT {job} AS job{columns} FROM {rest}"), decode }
}

fn decode<P: Sql>(row: &Row<P>) -> Result<JobPart, sqlx::Error> {
    let count = |name: &str| row.opt_int(name).map(|it| it.unwrap_or(0).unsigned_abs());
    Ok(JobPart {
        job: row.text("job")?,
        health: health::decode(row).ok().zip(Some(count("leases")?)),
        schedules: count("schedules")?,
        retired: count("retired")?,
        with_pause: count("with_pause")?,
        late: count("late")?,
        unfinished: count("unfinished")?,
        requests: count("requests")?,
        requested_at: row.opt_int("requested_at")?,
        next_at: row.opt_int("next_at")?,
        succeeded_at: row.opt_int("succeeded_at")?.filter(|at| *at > 0),
    })
}

/// The queries for up to `limit` jobs, and for the leases that belong to none.
pub(crate) fn parts<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    limit: usize,
) -> Vec<Select<P, JobPart>> {
    let scope = filter.scope::<P>(tables, clock);
    let succeeded_at = format!(
        "MAX(CASE WHEN s.outcome = 'succeeded' THEN s.retry_at - s.backoff ELSE {} END)",
        P::number_after("s.checkpoint", SUCCEEDED_AT)
    );
    let grouped = format!("{scope} GROUP BY s.job LIMIT {limit}");
    let schedules = select(
        "s.job",
        &[
            ("schedules", "COUNT(*)"),
            ("retired", "COUNT(*) - COUNT(s.next_at)"),
            ("next_at", &format!("MIN(CASE WHEN s.schedule <> '{CONTINUOUS}' THEN s.next_at END)")),
            ("succeeded_at", &succeeded_at),
        ],
        &format!("{} s WHERE s.unit = 'schedule' AND {grouped}", tables.state()),
    );
    let requests = select(
        "s.job",
        &[("requests", "COUNT(*)"), ("requested_at", "MIN(s.requested_at)")],
        &format!("{} s WHERE {grouped}", tables.requests()),
    );
    let named = [schedules, notable(tables, clock, &scope, limit), requests];
    let others = filter.job.is_none().then(|| other_leases(tables, clock, filter));
    named.into_iter().filter(|_| clock.has_schedules).chain(others).collect()
}

fn notable<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    scope: &str,
    limit: usize,
) -> Select<P, JobPart> {
    let Job { is_running, is_overdue, retry_at, health, .. } = health::of_job::<P>(clock);
    let leases = format!(
        "SELECT s.job AS job, MIN({health}) AS health, \
            MAX(CASE WHEN {} AND NOT {IS_RETIRED} THEN 1 ELSE 0 END) AS with_pause, \
            MAX(CASE WHEN {is_overdue} THEN 1 ELSE 0 END) AS late, \
            SUM(CASE WHEN {} THEN s.backlog + 1 ELSE 0 END) AS unfinished, \
            MIN(CASE WHEN s.next_at IS NOT NULL AND NOT {is_running} THEN {retry_at} END) AS retry \
         FROM {} WHERE {scope} AND ({} OR s.unit <> 'schedule' \
            OR s.lease_name IN (SELECT p.lease_name FROM {} p WHERE p.paused IS NOT NULL)) \
         AND {} GROUP BY s.lease_name, s.job",
        health::is_paused::<P>(clock),
        is_unfinished::<P>(clock),
        state_with_leases::<P>(tables),
        health::is_notable_job::<P>(clock),
        tables.leases(),
        is_listed(tables)
    );
    select(
        "j.job",
        &[
            ("health", "j.health"),
            ("leases", "COUNT(*)"),
            ("with_pause", "SUM(j.with_pause)"),
            ("late", "SUM(j.late)"),
            ("unfinished", "SUM(j.unfinished)"),
            ("next_at", "MIN(j.retry)"),
        ],
        &format!("({leases}) j GROUP BY j.job, j.health LIMIT {}", limit * Health::ALL.len()),
    )
}

/// Leases without a state row, and those with a failure that none of their state rows reports.
fn other_leases<P: Sql>(tables: &Tables, clock: &Clock, filter: &Filter) -> Select<P, JobPart> {
    let health = health::of_lease::<P>(tables, clock);
    let mut leases = format!(
        "SELECT {health} AS health, {} AS succeeded_at, \
            CASE WHEN {} THEN 1 ELSE 0 END AS with_pause FROM {}",
        P::micros("l.succeeded_at"),
        health::is_lease_paused(clock),
        filter.names.leases::<P>(tables, clock, None)
    );
    if clock.has_schedules {
        let (state, is_listed) = (tables.state(), is_listed(tables));
        let rows = format!("SELECT 1 FROM {state} s WHERE s.lease_name = l.lease_name");
        leases = format!(
            "{leases} AND NOT EXISTS ({rows} AND {is_listed}) \
             UNION ALL {leases} AND {} AND CASE WHEN {health} = {FAILING} \
                THEN EXISTS ({rows} AND {is_listed}) \
                AND NOT EXISTS ({rows} AND s.owner_token = l.owner_token AND {is_listed}) END",
            health::is_notable_lease::<P>(clock)
        );
    }
    select(
        "''",
        &[
            ("health", "j.health"),
            ("leases", "COUNT(*)"),
            ("with_pause", "SUM(j.with_pause)"),
            ("succeeded_at", "MAX(j.succeeded_at)"),
        ],
        &format!("({leases}) j GROUP BY j.health"),
    )
}
