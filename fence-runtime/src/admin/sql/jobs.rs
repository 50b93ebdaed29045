//! Sums by job. Only the schedules that may be unhealthy are ranked.

use super::{
    Row, Select, Tables, by_key, conflicts, delays, failures,
    health::{
        self, Clock, FAILING, GIVEN_UP, IS_DISABLED, IS_REMOVED, IS_RETIRED, OVERDUE, Work,
        is_shown,
    },
    look_up,
    status::NameFilter,
    unfinished::Filter,
};
use crate::{base::model::status_names::Health, db::Dialect, work::plan::rows::CONTINUOUS};

/// A part of a job's sums. Each query fills the columns that it knows.
pub(crate) struct JobPart {
    /// Empty for the leases that belong to no job.
    pub(crate) job: String,
    /// With the number of leases that have it.
    pub(crate) health: Option<(Health, u64)>,
    pub(crate) schedules: u64,
    /// Without the rows of a continuous job, and those that only report an invalid job.
    pub(crate) valid_schedules: u64,
    pub(crate) retired: u64,
    pub(crate) disabled: u64,
    pub(crate) with_pause: u64,
    pub(crate) with_run: u64,
    pub(crate) late: u64,
    pub(crate) unfinished: u64,
    pub(crate) unfinished_leases: u64,
    pub(crate) open_work: u64,
    pub(crate) conflicts: u64,
    pub(crate) requests: u64,
    pub(crate) requested_at: Option<i64>,
    pub(crate) next_at: Option<i64>,
    pub(crate) succeeded_at: Option<i64>,
    /// See [`health::age`]. It can be in the future.
    pub(crate) due_since: Option<i64>,
    /// The latest change of work that has failed.
    pub(crate) failed_at: Option<i64>,
    /// Of the failing leases that belong to no job, the one that was acquired last.
    pub(crate) failed_lease: Option<String>,
}

const COLUMNS: &str = "health leases schedules retired with_pause late unfinished open_work \
                       valid_schedules conflicts requests requested_at next_at succeeded_at \
                       unfinished_leases due_since failed_at disabled with_run";

fn select(dialect: Dialect, job: &str, known: &[(&str, &str)], rest: &str) -> Select<JobPart> {
    let value = |name: &str| known.iter().find(|it| it.0 == name).map_or("NULL", |it| it.1);
    let column = |name: &str| format!(", {} AS {name}", dialect.to_integer(value(name)));
    let numbers = String::from_iter(COLUMNS.split_whitespace().map(column));
    let lease = value("failed_lease");
    let sql = format!("SELECT {job} AS job, {lease} AS failed_lease{numbers} FROM {rest}");
    Select { sql, decode }
}

fn decode(row: &Row) -> Result<JobPart, sqlx::Error> {
    let count = |name: &str| row.opt_int(name).map(|it| it.unwrap_or(0).unsigned_abs());
    Ok(JobPart {
        job: row.text("job")?,
        health: health::decode(row).ok().zip(Some(count("leases")?)),
        schedules: count("schedules")?,
        valid_schedules: count("valid_schedules")?,
        retired: count("retired")?,
        disabled: count("disabled")?,
        with_pause: count("with_pause")?,
        with_run: count("with_run")?,
        late: count("late")?,
        unfinished: count("unfinished")?,
        unfinished_leases: count("unfinished_leases")?,
        open_work: count("open_work")?,
        conflicts: count("conflicts")?,
        requests: count("requests")?,
        requested_at: row.opt_int("requested_at")?,
        next_at: row.opt_int("next_at")?,
        succeeded_at: row.opt_int("succeeded_at")?.filter(|at| *at > 0),
        due_since: row.opt_int("due_since")?,
        failed_at: row.opt_int("failed_at")?,
        failed_lease: row.opt_text("failed_lease")?,
    })
}

/// The queries for up to `limit` jobs, and for the leases that belong to none.
pub(crate) fn parts(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    limit: usize,
) -> Vec<Select<JobPart>> {
    let scope = |row| filter.scope(tables, clock, row);
    let done_at = tables.dialect.micros("d.done_at");
    let is_latest_period = "d.lease_name = s.lease_name AND d.work_key = s.last_key";
    let has_conflict = conflicts::is_of_schedule(tables, clock);
    let schedules = select(
        tables.dialect,
        "s.job",
        &[
            ("schedules", "COUNT(*)"),
            ("valid_schedules", &format!("COUNT(NULLIF(s.schedule, '{CONTINUOUS}'))")),
            (
                "conflicts",
                &format!("COUNT(CASE WHEN NOT {IS_RETIRED} AND {has_conflict} THEN 1 END)"),
            ),
            ("retired", &format!("COUNT(CASE WHEN {IS_REMOVED} THEN 1 END)")),
            ("disabled", &format!("COUNT(CASE WHEN {IS_DISABLED} THEN 1 END)")),
            ("next_at", &format!("MIN(CASE WHEN s.state = 'active' THEN {} END)", next_run(clock))),
            ("due_since", &format!("MIN({})", health::age::next_period_since(clock))),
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
            delays::join(tables, clock),
            look_up(tables.dialect, tables.done(), "d", "done_at", is_latest_period),
            scope("s")
        ),
    );
    let requests = select(
        tables.dialect,
        "w.job",
        &[("requests", "COUNT(*)"), ("requested_at", "MIN(w.requested_at)")],
        &format!(
            "{} w{} WHERE w.request_id IS NOT NULL AND NOT {} AND {} GROUP BY w.job LIMIT {limit}",
            tables.work(),
            health::lease_of(tables, "w"),
            health::of_work(tables, clock).is_running,
            scope("w")
        ),
    );
    let named = [schedules, notable(tables, clock, filter, limit), requests];
    let has_others = filter.job.is_none() && !filter.needs_job_name;
    let others = has_others.then(|| other_leases(tables, clock, filter));
    named.into_iter().chain(others).collect()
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

fn notable(tables: &Tables, clock: &Clock, filter: &Filter, limit: usize) -> Select<JobPart> {
    let flag = |test: &str| format!("CASE WHEN {test} THEN 1 ELSE 0 END");
    let has_pause = |row| {
        flag(&format!("{} AND ({IS_RETIRED}) IS NOT TRUE", health::is_paused(tables, clock, row)))
    };
    let no_time = tables.dialect.to_integer("NULL");
    let of_schedule = health::of_schedule(tables, clock);
    let schedules = format!(
        "SELECT s.lease_name AS lease_name, s.job AS job, {of_schedule} AS health, \
            {} AS with_pause, {} AS late, 0 AS unfinished, 0 AS open_work, \
            {no_time} AS retry, {no_time} AS failed_at, {no_time} AS due_since, 0 AS with_run \
         FROM {} WHERE {} AND ({} OR l.paused IS NOT NULL)",
        has_pause("s"),
        flag(&format!("{of_schedule} = {}", Health::Overdue as u8)),
        health::schedules(tables, clock),
        filter.scope(tables, clock, "s"),
        health::is_notable_schedule(tables, clock),
    );
    let Work {
        is_listed, is_delayed, is_overdue, is_running, retry_at, health, last_error, ..
    } = health::of_work(tables, clock);
    let waits_until = delays::waits_until(clock);
    let is_failure = failures::is_failure(&last_error);
    let due_since = health::age::work_since(tables, clock);
    // Grouped here, because MySQL copies the rows of a union into a temporary table.
    let work = format!(
        "SELECT w.lease_name, w.job, MIN({health}), MAX({}), MAX({}), \
            SUM(CASE WHEN {is_listed} THEN w.units ELSE 0 END), \
            COUNT(CASE WHEN w.state IN ('waiting', 'running') \
                AND w.kind IN ('once', 'occurrence', 'extra') AND {waits_until} IS NULL \
                THEN 1 END), \
            MIN(CASE WHEN w.ordinal IS NOT NULL AND s.state = 'active' \
                OR w.kind IN ('once', 'continuous') AND ({is_delayed} OR w.has_scheduler = 1) \
                THEN {retry_at} END), \
            MAX(CASE WHEN {is_failure} THEN w.updated_at END), MIN({due_since}), MAX({}) \
         FROM {} WHERE {} AND {} GROUP BY w.lease_name, w.job",
        has_pause("w"),
        flag(&is_overdue),
        flag(&is_running),
        health::work(tables, clock),
        filter.scope(tables, clock, "w"),
        is_shown(tables)
    );
    let leases = format!(
        "SELECT u.job AS job, MIN(u.health) AS health, MAX(u.with_pause) AS with_pause, \
            MAX(u.late) AS late, SUM(u.unfinished) AS unfinished, \
            SUM(u.open_work) AS open_work, MIN(u.retry) AS retry, MAX(u.failed_at) AS failed_at, \
            MIN(u.due_since) AS due_since, MAX(u.with_run) AS with_run \
         FROM ({schedules} UNION ALL {work}) u GROUP BY u.lease_name, u.job"
    );
    select(
        tables.dialect,
        "j.job",
        &[
            ("health", "j.health"),
            ("leases", "COUNT(*)"),
            ("with_pause", "SUM(j.with_pause)"),
            ("with_run", "SUM(j.with_run)"),
            ("late", "SUM(j.late)"),
            ("unfinished", "SUM(j.unfinished)"),
            (
                "unfinished_leases",
                &format!("COUNT(CASE WHEN j.health = {GIVEN_UP} AND j.unfinished > 0 THEN 1 END)"),
            ),
            ("open_work", "SUM(j.open_work)"),
            ("next_at", "MIN(j.retry)"),
            ("due_since", "MIN(j.due_since)"),
            ("failed_at", "MAX(j.failed_at)"),
        ],
        &format!("({leases}) j GROUP BY j.job, j.health LIMIT {}", limit * Health::ALL.len()),
    )
}

/// Leases without a job's row, and those with a problem that none of their work rows reports.
fn other_leases(tables: &Tables, clock: &Clock, filter: &Filter) -> Select<JobPart> {
    let health = health::of_lease(tables, clock);
    let from = leases_without_job(tables, clock, &filter.names);
    let groups = format!(
        "SELECT {} AS lease_name, COUNT(*) AS leases, MAX(l.succeeded_at) AS succeeded_at \
         FROM {from} GROUP BY 1",
        health::name_unless_finished(tables.dialect)
    );
    let of_finished = clock.pauses.of_all().map_or(Health::Ok, |_| Health::Paused) as u8;
    let health = format!("CASE WHEN g.lease_name IS NULL THEN {of_finished} ELSE {health} END");
    let judged = format!(
        "SELECT g.*, {health} AS health, CASE WHEN {} THEN g.leases END AS with_pause, \
            CASE WHEN {} THEN 1 END AS with_run, l.acquired_at FROM ({groups}) g{}",
        health::is_lease_paused(clock),
        health::is_held(tables.dialect, clock),
        health::lease_of(tables, "g")
    );
    let numbered = format!(
        "SELECT h.*, ROW_NUMBER() OVER (PARTITION BY h.health ORDER BY h.acquired_at DESC) \
            AS place FROM ({judged}) h"
    );
    let failed_lease =
        format!("MAX(CASE WHEN j.health = {FAILING} AND j.place = 1 THEN j.lease_name END)");
    select(
        tables.dialect,
        "''",
        &[
            ("health", "j.health"),
            ("leases", "SUM(j.leases)"),
            ("with_pause", "SUM(j.with_pause)"),
            ("with_run", "SUM(j.with_run)"),
            ("late", &format!("SUM(CASE WHEN j.health = {OVERDUE} THEN j.leases END)")),
            ("succeeded_at", &tables.dialect.micros("MAX(j.succeeded_at)")),
            ("failed_lease", &failed_lease),
        ],
        &format!("({numbered}) j GROUP BY j.health"),
    )
}

/// The rows of [`other_leases`], to follow `FROM`. Most leases are finished and have no other row.
/// A join with the names that have one finds those in a fifth of the time that subqueries take.
fn leases_without_job(tables: &Tables, clock: &Clock, names: &NameFilter) -> String {
    let dialect = tables.dialect;
    let schedules = by_key(dialect, tables.schedules(), "s");
    let work = by_key(dialect, tables.work(), "w");
    let with_rows = format!(
        " LEFT JOIN (SELECT s.lease_name AS name FROM {schedules} WHERE {} \
            UNION SELECT DISTINCT w.lease_name FROM {work} WHERE {}) k ON k.name = {}",
        names.on(tables, clock, "s.lease_name", None),
        names.on(tables, clock, "w.lease_name", None),
        dialect.lease_key()
    );
    let schedules = format!("SELECT 1 FROM {schedules} WHERE s.lease_name = l.lease_name");
    let work =
        format!("SELECT 1 FROM {work} WHERE w.lease_name = l.lease_name AND {}", is_shown(tables));
    format!(
        "{} AND CASE WHEN k.name IS NULL THEN 1 = 1 \
            WHEN NOT EXISTS ({schedules}) AND NOT EXISTS ({work}) THEN 1 = 1 \
            WHEN {} AND {} <= {FAILING} \
            THEN NOT EXISTS ({work} AND w.owner_token = l.owner_token) END",
        names.leases_with(tables, clock, &with_rows, None),
        health::is_notable_lease(dialect, clock),
        health::of_lease(tables, clock)
    )
}
