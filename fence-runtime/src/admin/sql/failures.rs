//! The latest failure of each job, for its row.

use super::{
    Select, Tables, delays,
    health::{self, Clock, FAILING, IS_RETIRED, Work, is_shown},
    join,
    unfinished::Filter,
};
use crate::work::{plan::rows::WorkRow, sql::Columns};

pub(crate) struct FailedWork {
    pub(crate) row: WorkRow,
    /// While it is running, that of its lease's previous run, which may have been of other work.
    pub(crate) error: String,
    pub(crate) is_running: bool,
    pub(crate) is_paused: bool,
    pub(crate) retry_at: Option<i64>,
    /// When the next occurrence of its schedule may start.
    pub(crate) next_start: Option<i64>,
}

/// Whether `w` can be its job's latest failure. `outcome` is [`Work::last_error`].
pub(super) fn is_failure(outcome: &str) -> String {
    format!(
        "w.attempts > 0 AND (w.required = 1 OR ({IS_RETIRED}) IS NOT TRUE) \
         AND {outcome} NOT IN ('succeeded', 'postponed', 'dropped', 'superseded')"
    )
}

/// For each of up to `limit` jobs, the work whose attempt has failed last. With `times`, it only
/// examines the rows that have changed at one of those, which is much quicker.
pub(crate) fn of_jobs(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    times: Option<&[i64]>,
    limit: usize,
) -> Select<FailedWork> {
    let Work { last_error: outcome, retry_at, is_running, .. } = health::of_work(tables, clock);
    let from = health::work(tables, clock);
    let mut scope = filter.scope(tables, clock, "w");
    if let Some(times) = times {
        scope = format!("w.updated_at IN ({}) AND {scope}", join(times.iter().map(i64::to_string)));
    }
    // Only the keys are sorted, because an outage can fail the work of 100,000 leases.
    let ranked = format!(
        "SELECT w.lease_name AS lease_name, w.work_key AS work_key, ROW_NUMBER() OVER ( \
            PARTITION BY w.job ORDER BY w.updated_at DESC, w.lease_name, w.work_key DESC) AS place \
         FROM {from} WHERE {scope} AND {} AND {}",
        is_failure(&outcome),
        is_shown(tables)
    );
    let is_paused = health::is_paused(tables, clock, "w");
    let next_start =
        format!("CASE WHEN s.state = 'active' THEN {} END", delays::next_start(tables, clock));
    let sql = format!(
        "SELECT {}, {outcome} AS outcome, {retry_at} AS retry_at, {} AS next_start, \
            CASE WHEN {is_running} THEN 1 ELSE 0 END AS is_running, \
            CASE WHEN {is_paused} THEN 1 ELSE 0 END AS is_paused FROM {from} \
         JOIN ({ranked}) r ON r.lease_name = w.lease_name AND r.work_key = w.work_key \
         WHERE r.place = 1 LIMIT {limit}",
        WorkRow::selected(),
        tables.dialect.to_integer(&next_start)
    );
    Select {
        sql,
        decode: |row| {
            Ok(FailedWork {
                row: WorkRow::decode(row)?,
                error: row.opt_text("outcome")?.unwrap_or_default(),
                is_running: row.int("is_running")? != 0,
                is_paused: row.int("is_paused")? != 0,
                retry_at: row.opt_int("retry_at")?,
                next_start: row.opt_int("next_start")?,
            })
        },
    }
}

/// The error of a lease whose failure no work row reports. There is no row if it has recovered.
pub(crate) fn of_lease(tables: &Tables, clock: &Clock, lease: &str) -> Select<String> {
    let dialect = tables.dialect;
    let sql = format!(
        "SELECT CASE WHEN {} BETWEEN 1 AND {} THEN 'lost' ELSE {} END AS outcome \
         FROM {} l WHERE l.lease_name = {} AND {} = {FAILING}",
        dialect.micros("l.leased_until"),
        clock.now,
        dialect.bytewise("l.outcome"),
        tables.leases(),
        dialect.key(lease),
        health::of_lease(tables, clock)
    );
    Select { sql, decode: |row| row.text("outcome") }
}
