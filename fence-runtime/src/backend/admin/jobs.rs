//! Sums by job. Only the schedules that may be unhealthy are ranked.

use super::{
    Row, Select, Sql, Tables, by_key, conflicts, delays,
    health::{self, Clock, FAILING, GIVEN_UP, IS_RETIRED, Work, is_shown},
    look_up,
    unfinished::Filter,
};
use crate::model::status_names::Health;

/// A part of a job's sums. Each query fills the columns that it knows.
pub(crate) struct JobPart {
    /// Empty for the leases that belong to no job.
    pub(crate) job: String,
    /// With the number of leases that have it.
    pub(crate) health: Option<(Health, u64)>,
    pub(crate) schedules: u64,
    /// Without the rows that only report an invalid job.
    pub(crate) valid_schedules: u64,
    pub(crate) retired: u64,
    pub(crate) with_pause: u64,
    pub(crate) late: u64,
    pub(crate) unfinished: u64,
    pub(crate) unfinished_leases: u64,
    pub(crate) open_work: u64,
    pub(crate) conflicts: u64,
    pub(crate) requests: u64,
    pub(crate) requested_at: Option<i64>,
    pub(crate) next_at: Option<i64>,
    pub(crate) succeeded_at: Option<i64>,
}

const COLUMNS: &str = "health leases schedules retired with_pause late unfinished open_work \
                       valid_schedules conflicts requests requested_at next_at succeeded_at \
                       unfinished_leases";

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
        valid_schedules: count("valid_schedules")?,
        retired: count("retired")?,
        with_pause: count("with_pause")?,
        late: count("late")?,
        unfinished: count("unfinished")?,
        unfinished_leases: count("unfinished_leases")?,
        open_work: count("open_work")?,
        conflicts: count("conflicts")?,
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
    let scope = |row| filter.scope::<P>(tables, clock, row);
    let done_at = P::micros("d.done_at");
    let is_latest_period = "d.lease_name = s.lease_name AND d.work_key = s.last_key";
    let has_conflict = conflicts::is_of_schedule(tables, clock);
    let schedules = select(
        "s.job",
        &[
            ("schedules", "COUNT(*)"),
            ("valid_schedules", "COUNT(s.schedule)"),
            (
                "conflicts",
                &format!("COUNT(CASE WHEN NOT {IS_RETIRED} AND {has_conflict} THEN 1 END)"),
            ),
            ("retired", &format!("COUNT(CASE WHEN {IS_RETIRED} THEN 1 END)")),
            ("next_at", &format!("MIN(CASE WHEN s.state = 'active' THEN {} END)", next_run(clock))),
            (
                "succeeded_at",
                &format!(
                    "MAX(CASE WHEN {done_at} > COALESCE(s.succeeded_at, 0) THEN {done_at} \
                     ELSE s.succeeded_at END)"
                ),
            ),
        ],
        &format!(
            "{} s{}{} WHERE {} GROUP BY s.job LIMIT {limit}",
            tables.schedules(),
            delays::join::<P>(tables, clock),
            look_up::<P>(tables.done(), "d", "done_at", is_latest_period),
            scope("s")
        ),
    );
    let requests = select(
        "w.job",
        &[("requests", "COUNT(*)"), ("requested_at", "MIN(w.requested_at)")],
        &format!(
            "{} w WHERE w.request_id IS NOT NULL AND {} GROUP BY w.job LIMIT {limit}",
            tables.work(),
            scope("w")
        ),
    );
    let named = [schedules, notable(tables, clock, filter, limit), requests];
    let others = filter.job.is_none().then(|| other_leases(tables, clock, filter));
    named.into_iter().filter(|_| clock.has_schedules).chain(others).collect()
}

/// After two occurrences without a success, it stays at the second. A continuous job has none.
fn next_run(clock: &Clock) -> String {
    let next_start = format!("s.next_due_at + {}", delays::length(clock));
    format!(
        "CASE WHEN s.schedule = 'continuous' THEN NULL \
         WHEN {next_start} < s.overdue_at THEN {next_start} \
         ELSE COALESCE(s.overdue_at, {next_start}) END"
    )
}

fn notable<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    limit: usize,
) -> Select<P, JobPart> {
    let flag = |test: &str| format!("CASE WHEN {test} THEN 1 ELSE 0 END");
    let has_pause = |row| {
        flag(&format!(
            "{} AND ({IS_RETIRED}) IS NOT TRUE",
            health::is_paused::<P>(tables, clock, row)
        ))
    };
    let of_schedule = health::of_schedule::<P>(tables, clock);
    let schedules = format!(
        "SELECT s.lease_name AS lease_name, s.job AS job, {of_schedule} AS health, \
            {} AS with_pause, {} AS late, 0 AS unfinished, 0 AS open_work, {} AS retry \
         FROM {} WHERE {} AND ({} OR l.paused IS NOT NULL)",
        has_pause("s"),
        flag(&format!("{of_schedule} = {}", Health::Overdue as u8)),
        P::to_integer("NULL"),
        health::schedules::<P>(tables, clock),
        filter.scope::<P>(tables, clock, "s"),
        health::is_notable_schedule::<P>(tables, clock),
    );
    let Work { is_listed, is_delayed, is_overdue, retry_at, health, .. } =
        health::of_work::<P>(tables, clock);
    let waits_until = delays::waits_until(clock);
    let work = format!(
        "SELECT w.lease_name, w.job, {health}, {}, {}, \
            CASE WHEN {is_listed} THEN w.units ELSE 0 END, \
            CASE WHEN w.kind IN ('once', 'occurrence', 'extra') \
                AND w.state IN ('waiting', 'running') AND {waits_until} IS NULL \
                THEN 1 ELSE 0 END, \
            CASE WHEN w.ordinal IS NOT NULL AND s.state = 'active' \
                OR w.kind IN ('once', 'continuous') AND {is_delayed} THEN {retry_at} END \
         FROM {} WHERE {} AND {}",
        has_pause("w"),
        flag(&is_overdue),
        health::work::<P>(tables, clock),
        filter.scope::<P>(tables, clock, "w"),
        is_shown(tables)
    );
    let leases = format!(
        "SELECT u.job AS job, MIN(u.health) AS health, MAX(u.with_pause) AS with_pause, \
            MAX(u.late) AS late, SUM(u.unfinished) AS unfinished, \
            SUM(u.open_work) AS open_work, MIN(u.retry) AS retry \
         FROM ({schedules} UNION ALL {work}) u GROUP BY u.lease_name, u.job"
    );
    select(
        "j.job",
        &[
            ("health", "j.health"),
            ("leases", "COUNT(*)"),
            ("with_pause", "SUM(j.with_pause)"),
            ("late", "SUM(j.late)"),
            ("unfinished", "SUM(j.unfinished)"),
            (
                "unfinished_leases",
                &format!("COUNT(CASE WHEN j.health = {GIVEN_UP} AND j.unfinished > 0 THEN 1 END)"),
            ),
            ("open_work", "SUM(j.open_work)"),
            ("next_at", "MIN(j.retry)"),
        ],
        &format!("({leases}) j GROUP BY j.job, j.health LIMIT {}", limit * Health::ALL.len()),
    )
}

/// Leases without a job's row, and those with a failure that none of their work rows reports.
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
        let schedules = format!(
            "SELECT 1 FROM {} WHERE s.lease_name = l.lease_name",
            by_key::<P>(tables.schedules(), "s")
        );
        let work = format!(
            "SELECT 1 FROM {} WHERE w.lease_name = l.lease_name AND {}",
            by_key::<P>(tables.work(), "w"),
            is_shown(tables)
        );
        // One pass over the leases, of which most are finished and have no other row.
        leases += &format!(
            " AND CASE WHEN NOT EXISTS ({schedules}) AND NOT EXISTS ({work}) THEN 1 = 1 \
                WHEN {} AND {health} = {FAILING} \
                THEN NOT EXISTS ({work} AND w.owner_token = l.owner_token) END",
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
