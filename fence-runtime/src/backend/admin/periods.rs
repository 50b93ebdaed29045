//! Counts a job's leases by work key, for the picture of its recent periods.

use self::KeyState::{Done, Failed, Running, Unfinished};
use super::{
    Row, Select, Sql, Tables, delays,
    health::{self, Clock, Work, is_shown},
    unfinished::Filter,
};

/// The most keys that a query returns. Only a job with a schedule for each tenant has as many.
const KEYS: usize = 50_000;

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
}

fn decode<P: Sql>(row: &Row<P>) -> Result<KeyCount, sqlx::Error> {
    let number = row.int("state")?;
    let state = [Running, Failed, Unfinished].into_iter().find(|it| *it as i64 == number);
    Ok(KeyCount {
        key: row.text("first_key")?,
        last_key: row.text("last_key")?,
        schedule: row.opt_text("schedule")?,
        state: state.unwrap_or(Done),
        leases: row.count("n")?,
    })
}

/// The commonest valid schedules, each with the shortest delay of its leases.
pub(crate) fn schedules<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
) -> Select<P, (String, i64)> {
    let sql = format!(
        "SELECT s.schedule AS schedule, COUNT(*) AS n, {} AS start_delay FROM {} s{} WHERE {} \
         AND s.state NOT IN ('rejected', 'damaged') AND s.schedule IS NOT NULL \
         GROUP BY s.schedule ORDER BY 2 DESC, 1 LIMIT 2",
        P::to_integer(&format!("MIN({})", delays::length(clock))),
        tables.schedules(),
        delays::join::<P>(tables, clock),
        filter.scope::<P>(tables, clock, "s")
    );
    Select { sql, decode: |row| Ok((row.text("schedule")?, row.int("start_delay")?)) }
}

/// The queries for the keys from `first` on.
pub(crate) fn keys<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    first: &str,
) -> [Select<P, KeyCount>; 2] {
    let (schedules, first) = (tables.schedules(), P::key(first));
    let [done, running, failed, unfinished] =
        [Done, Running, Failed, Unfinished].map(|it| it as u8);
    // The limit keeps the subquery from running once for each record.
    let completed = format!(
        "SELECT d.work_key AS first_key, d.work_key AS last_key, j.shared AS schedule, \
            {done} AS state, COUNT(*) AS n \
         FROM (SELECT s.lease_name AS lease_name, CASE WHEN EXISTS (SELECT 1 FROM {schedules} o \
                WHERE o.lease_name = s.lease_name AND o.schedule_id <> s.schedule_id) \
                THEN s.schedule END AS shared \
            FROM {schedules} s WHERE {} LIMIT {}) j \
         JOIN {} d ON d.lease_name = j.lease_name AND d.work_key >= {first} AND d.work_key < ':' \
         WHERE d.work_key LIKE '____-__-__T%' GROUP BY d.work_key, j.shared",
        filter.scope::<P>(tables, clock, "s"),
        i32::MAX,
        tables.done()
    );
    let Work { is_running, is_listed, .. } = health::of_work::<P>(tables, clock);
    let open = format!(
        "SELECT a.first_key AS first_key, a.last_key AS last_key, NULL AS schedule, \
            a.state AS state, COUNT(*) AS n \
         FROM (SELECT w.work_key AS first_key, w.last_key AS last_key, \
                CASE WHEN {is_running} THEN {running} WHEN {is_listed} THEN {unfinished} \
                    ELSE {failed} END AS state \
            FROM {} WHERE {} AND w.last_key >= {first} AND w.completion_key = w.work_key \
            AND (w.attempts > 0 OR {is_listed}) AND {}) a \
         GROUP BY a.first_key, a.last_key, a.state",
        health::work::<P>(tables, clock),
        filter.scope::<P>(tables, clock, "w"),
        is_shown(tables)
    );
    [completed, open]
        .map(|sql| Select { sql: format!("{sql} ORDER BY 1 DESC LIMIT {KEYS}"), decode })
}
