//! Counts a job's leases by work key, for the picture of its recent periods.

use std::ops::RangeInclusive;

use self::KeyState::{Done, Failed, Running, Unfinished, Waiting};
use super::{
    Row, Select, Tables, delays,
    health::{self, Clock, Work, is_shown},
    join, search,
    unfinished::Filter,
};
use crate::{base::model::status_names::HistoryOutcome, work::sql::transitions};

/// The most keys that a query returns. Only a job with a schedule for each tenant has as many.
const KEYS: usize = 50_000;
/// The history has no index on jobs, so only this many of its newest entries are searched.
const SEARCHED_ENTRIES: usize = 10_000;
/// For a job with at most this many leases, the search skips the entries of other leases.
pub(crate) const FEW_LEASES: usize = 20;

/// How many leases have this key, or this range of keys, in one state.
pub(crate) struct KeyCount {
    pub(crate) key: String,
    pub(crate) last_key: String,
    /// The job's schedule, if the key may be of another job on the lease.
    pub(crate) schedule: Option<String>,
    pub(crate) state: KeyState,
    pub(crate) leases: u64,
}

#[derive(Clone, Copy)]
pub(crate) enum KeyState {
    Done,
    Running,
    Failed,
    Unfinished,
    Waiting,
}

fn decode(row: &Row) -> Result<KeyCount, sqlx::Error> {
    let number = row.int("state")?;
    let state = [Running, Failed, Unfinished, Waiting].into_iter().find(|it| *it as i64 == number);
    Ok(KeyCount {
        key: row.text("first_key")?,
        last_key: row.text("last_key")?,
        schedule: row.opt_text("schedule")?,
        state: state.unwrap_or(Done),
        leases: row.count("n")?,
    })
}

/// The leases of a job that have one schedule.
pub(crate) struct ScheduleCount {
    pub(crate) schedule: String,
    pub(crate) leases: u64,
    pub(crate) delays: RangeInclusive<i64>,
}

/// The commonest valid schedules.
pub(crate) fn schedules(tables: &Tables, clock: &Clock, filter: &Filter) -> Select<ScheduleCount> {
    let sql = format!(
        "SELECT s.schedule AS schedule, COUNT(*) AS n, {} AS shortest, {} AS longest \
         FROM {} s{} WHERE {} \
         AND s.state NOT IN ('rejected', 'damaged') AND s.schedule IS NOT NULL \
         GROUP BY s.schedule ORDER BY 2 DESC, 1 LIMIT 2",
        tables.dialect.to_integer(&format!("MIN({})", delays::length(clock))),
        tables.dialect.to_integer(&format!("MAX({})", delays::length(clock))),
        tables.schedules(),
        delays::join(tables, clock),
        filter.scope(tables, clock, "s")
    );
    Select {
        sql,
        decode: |row| {
            Ok(ScheduleCount {
                schedule: row.text("schedule")?,
                leases: row.count("n")?,
                delays: row.int("shortest")?..=row.int("longest")?,
            })
        },
    }
}

/// The queries for the keys from `first` on.
pub(crate) fn keys(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    first: &str,
) -> [Select<KeyCount>; 2] {
    let (schedules, first) = (tables.schedules(), tables.dialect.key(first));
    let [done, running, failed, unfinished, waiting] =
        [Done, Running, Failed, Unfinished, Waiting].map(|it| it as u8);
    let is_recent =
        format!("d.lease_name = j.lease_name AND d.work_key >= {first} AND d.work_key < ':'");
    // The limit keeps the subquery from running once for each record.
    let completed = format!(
        "SELECT d.work_key AS first_key, d.work_key AS last_key, j.shared AS schedule, \
            {done} AS state, COUNT(*) AS n \
         FROM (SELECT s.lease_name AS lease_name, CASE WHEN EXISTS (SELECT 1 FROM {schedules} o \
                WHERE o.lease_name = s.lease_name AND o.schedule_id <> s.schedule_id) \
                THEN s.schedule END AS shared \
            FROM {schedules} s WHERE {} LIMIT {}) j{} \
         WHERE d.work_key LIKE '____-__-__T%' GROUP BY d.work_key, j.shared",
        filter.scope(tables, clock, "s"),
        i32::MAX,
        search(tables.dialect, tables.done(), "d", "d.work_key", &is_recent)
    );
    let Work { is_running, is_listed, .. } = health::of_work(tables, clock);
    let is_postponed = transitions::is_postponed("w.");
    let is_waiting = format!("w.state = 'waiting' AND {} IS NULL", delays::waits_until(clock));
    let open = format!(
        "SELECT a.first_key AS first_key, a.last_key AS last_key, NULL AS schedule, \
            a.state AS state, COUNT(*) AS n \
         FROM (SELECT w.work_key AS first_key, w.last_key AS last_key, \
                CASE WHEN {is_running} THEN {running} WHEN {is_listed} THEN {unfinished} \
                    WHEN w.attempts > 0 AND NOT {is_postponed} THEN {failed} \
                    ELSE {waiting} END AS state \
            FROM {} WHERE {} AND w.last_key >= {first} AND w.completion_key = w.work_key \
            AND (w.attempts > 0 OR {is_listed} OR {is_waiting}) AND {}) a \
         GROUP BY a.first_key, a.last_key, a.state",
        health::work(tables, clock),
        filter.scope(tables, clock, "w"),
        is_shown(tables)
    );
    [completed, open]
        .map(|sql| Select { sql: format!("{sql} ORDER BY 1 DESC LIMIT {KEYS}"), decode })
}

/// The job's leases, or some of them if it has more than [`FEW_LEASES`].
pub(crate) fn some_leases(tables: &Tables, clock: &Clock, filter: &Filter) -> Select<String> {
    let sql = format!(
        "SELECT DISTINCT s.lease_name AS lease_name FROM {} s WHERE {} LIMIT {}",
        tables.schedules(),
        filter.scope(tables, clock, "s"),
        FEW_LEASES + 1
    );
    Select { sql, decode: |row| row.text("lease_name") }
}

/// The entries to search. With each failure, they include any later success on its lease.
fn newest_entries(tables: &Tables, leases: &[String], since: i64) -> String {
    let newest = |index: &str, condition: &str, limit: usize| {
        format!(
            "SELECT * FROM (SELECT h.lease_name, h.job, h.work_key, h.outcome FROM {} h{} \
                WHERE h.started_at >= {since}{condition} \
                ORDER BY h.started_at DESC LIMIT {limit}) newest",
            tables.history(),
            tables.dialect.force_index(index)
        )
    };
    if !(1..=FEW_LEASES).contains(&leases.len()) {
        return newest("by_time", "", SEARCHED_ENTRIES);
    }
    let of_leases = leases.iter().map(|lease| {
        let condition = format!(" AND h.lease_name = {}", tables.dialect.key(lease));
        newest("by_lease", &condition, SEARCHED_ENTRIES / leases.len())
    });
    Vec::from_iter(of_leases).join(" UNION ALL ")
}

/// The failed and the completed work that [`keys`] does not count, because only the history still
/// has it. `leases` is the result of [`some_leases`].
pub(crate) fn recorded_keys(
    tables: &Tables,
    clock: &Clock,
    job: &str,
    leases: &[String],
    since: i64,
) -> Select<KeyCount> {
    let [done, failed] = [Done, Failed].map(|it| it as u8);
    let ended = format!(
        "SELECT e.lease_name AS lease_name, e.work_key AS work_key, \
            MIN(CASE WHEN e.outcome = 'succeeded' THEN {done} ELSE {failed} END) AS state \
         FROM ({}) e WHERE e.job = {} AND e.work_key LIKE '____-__-__T%' \
            AND e.outcome IN ('succeeded', {}) \
         GROUP BY e.lease_name, e.work_key LIMIT {SEARCHED_ENTRIES}",
        newest_entries(tables, leases, since),
        tables.dialect.key(job),
        join(HistoryOutcome::FAILURES.iter().map(|outcome| format!("'{outcome}'")))
    );
    let sql = format!(
        "SELECT r.work_key AS first_key, r.work_key AS last_key, NULL AS schedule, \
            r.state AS state, COUNT(*) AS n FROM ({ended}) r \
         WHERE (SELECT 1 FROM {} d \
                WHERE d.lease_name = r.lease_name AND d.work_key = r.work_key) IS NULL \
            AND (SELECT 1 FROM {} WHERE w.lease_name = r.lease_name AND w.work_key = r.work_key \
                AND {}) IS NULL \
         GROUP BY r.work_key, r.state",
        tables.done(),
        health::work(tables, clock),
        is_shown(tables)
    );
    Select { sql, decode }
}
