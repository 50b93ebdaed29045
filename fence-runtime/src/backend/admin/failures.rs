//! The latest failure of each job, for its row.

use super::{
    Select, Sql, Tables, delays,
    health::{self, Clock, FAILING, IS_RETIRED, Work, is_shown},
    unfinished::Filter,
};
use crate::{backend::Columns, plan::rows::WorkRow};

pub(crate) struct FailedWork {
    pub(crate) row: WorkRow,
    pub(crate) error: String,
    pub(crate) retry_at: Option<i64>,
    /// When the next occurrence of its schedule may start.
    pub(crate) next_start: Option<i64>,
}

/// For each of up to `limit` jobs, the work whose attempt has failed last.
pub(crate) fn of_jobs<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    limit: usize,
) -> Select<P, FailedWork> {
    let Work { outcome, retry_at, .. } = health::of_work::<P>(tables, clock);
    let from = health::work::<P>(tables, clock);
    // Only the keys are sorted, because an outage can fail the work of 100,000 leases.
    let ranked = format!(
        "SELECT w.lease_name AS lease_name, w.work_key AS work_key, ROW_NUMBER() OVER ( \
            PARTITION BY w.job ORDER BY w.updated_at DESC, w.lease_name, w.work_key DESC) AS place \
         FROM {from} WHERE {} AND {} AND w.attempts > 0 \
            AND (w.required = 1 OR ({IS_RETIRED}) IS NOT TRUE) \
            AND {outcome} NOT IN ('succeeded', 'postponed', 'dropped', 'superseded')",
        filter.scope::<P>(tables, clock, "w"),
        is_shown(tables)
    );
    let next_start =
        format!("CASE WHEN s.state = 'active' THEN {} END", delays::next_start::<P>(tables, clock));
    let sql = format!(
        "SELECT {}, {outcome} AS outcome, {retry_at} AS retry_at, {} AS next_start FROM {from} \
         JOIN ({ranked}) r ON r.lease_name = w.lease_name AND r.work_key = w.work_key \
         WHERE r.place = 1 LIMIT {limit}",
        WorkRow::selected(),
        P::to_integer(&next_start)
    );
    Select {
        sql,
        decode: |row| {
            Ok(FailedWork {
                row: WorkRow::decode(row)?,
                error: row.opt_text("outcome")?.unwrap_or_default(),
                retry_at: row.opt_int("retry_at")?,
                next_start: row.opt_int("next_start")?,
            })
        },
    }
}

/// The name and the error of the lease that has failed last, among those whose failure no work row
/// reports.
pub(crate) fn of_other_leases<P: Sql>(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
) -> Select<P, (String, String)> {
    let sql = format!(
        "SELECT l.lease_name AS name, \
            CASE WHEN {} BETWEEN 1 AND {} THEN 'lost' ELSE {} END AS outcome \
         FROM {} AND {} AND {} = {FAILING} ORDER BY l.acquired_at DESC LIMIT 1",
        P::micros("l.leased_until"),
        clock.now,
        P::bytewise("l.outcome"),
        filter.names.leases::<P>(tables, clock, None),
        health::is_notable_lease::<P>(clock),
        health::of_lease::<P>(tables, clock)
    );
    Select { sql, decode: |row| Ok((row.text("name")?, row.text("outcome")?)) }
}
