//! Counts a job's leases by work key, for the picture of its recent periods.

use self::KeyState::{Done, Failed, Retrying, Running, Unfinished};
use super::{
    Row, Select, Sql, Tables,
    health::{self, Clock, Job, is_listed},
    status::state_with_leases,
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
    /// It is running, and also counted as unfinished.
    Retrying,
}

fn decode<P: Sql>(row: &Row<P>) -> Result<KeyCount, sqlx::Error> {
    let number = row.int("state")?;
    let state = [Running, Failed, Unfinished, Retrying].into_iter().find(|it| *it as i64 == number);
    Ok(KeyCount {
        key: row.text("first_key")?,
        last_key: row.text("last_key")?,
        schedule: row.opt_text("schedule")?,
        state: state.unwrap_or(Done),
        leases: row.count("n")?,
    })
}

/// The commonest valid schedules, with the number of leases that have each.
pub(crate) fn schedules<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
) -> Select<P, (String, u64)> {
    let sql = format!(
        "SELECT s.schedule AS schedule, COUNT(*) AS n FROM {} s WHERE s.unit = 'schedule' AND {} \
         AND s.schedule NOT LIKE '{}%' GROUP BY s.schedule ORDER BY 2 DESC, 1 LIMIT 2",
        tables.state(),
        filter.scope::<P>(tables, clock),
        crate::plan::INVALID
    );
    Select { sql, decode: |row| Ok((row.text("schedule")?, row.count("n")?)) }
}

/// The queries for the keys from `first` on.
pub(crate) fn keys<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    first: &str,
) -> [Select<P, KeyCount>; 3] {
    let (state, scope, first) = (tables.state(), filter.scope::<P>(tables, clock), P::key(first));
    let [done, running, failed, unfinished, retrying] =
        [Done, Running, Failed, Unfinished, Retrying].map(|it| it as u8);
    // The limit keeps the subquery from running once for each record.
    let completed = format!(
        "SELECT d.work_key AS first_key, d.work_key AS last_key, j.shared AS schedule, \
            {done} AS state, COUNT(*) AS n \
         FROM (SELECT s.lease_name AS lease_name, CASE WHEN EXISTS (SELECT 1 FROM {state} o \
                WHERE o.lease_name = s.lease_name AND o.job <> s.job AND o.unit = 'schedule') \
                THEN s.schedule END AS shared \
            FROM {state} s WHERE s.unit = 'schedule' AND {scope} LIMIT {}) j \
         JOIN {} d ON d.lease_name = j.lease_name AND d.work_key >= {first} AND d.work_key < ':' \
         WHERE d.work_key LIKE '____-__-__T%' GROUP BY d.work_key, j.shared",
        i32::MAX,
        tables.done()
    );
    let Job { is_running, has_failed, .. } = health::of_job::<P>(clock);
    let attempted = format!(
        "SELECT a.work_key AS first_key, a.work_key AS last_key, NULL AS schedule, \
            a.state AS state, COUNT(*) AS n \
         FROM (SELECT s.work_key AS work_key, CASE WHEN NOT {is_running} THEN {failed} \
                WHEN s.unit = 'schedule' THEN {running} ELSE {retrying} END AS state \
            FROM {} WHERE {scope} AND s.work_key >= {first} AND s.work_key < ':' \
            AND s.attempts > 0 AND COALESCE(s.outcome, '') <> 'succeeded' AND {} \
            AND (s.unit LIKE 'request/%' AND {is_running} OR s.unit = 'schedule' \
                AND ({is_running} OR {has_failed}) AND NOT EXISTS (SELECT 1 FROM {state} u \
                    WHERE u.lease_name = s.lease_name AND u.job = s.job \
                    AND u.unit LIKE 'unfinished/%' AND u.work_key = s.work_key))) a \
         GROUP BY a.work_key, a.state",
        state_with_leases::<P>(tables),
        is_listed(tables)
    );
    let listed = format!(
        "SELECT s.given_up AS first_key, s.skipped AS last_key, NULL AS schedule, \
            {unfinished} AS state, COUNT(*) AS n \
         FROM {} AND s.unit LIKE 'unfinished%' AND s.skipped >= {first} \
         GROUP BY s.given_up, s.skipped",
        filter.rows::<P>(tables, clock)
    );
    [completed, attempted, listed]
        .map(|sql| Select { sql: format!("{sql} ORDER BY 1 DESC LIMIT {KEYS}"), decode })
}
