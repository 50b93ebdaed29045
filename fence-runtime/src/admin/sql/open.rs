//! Pages of the work that is waiting or running, which an operator can cancel.

use super::{
    Select, Tables, delays,
    health::{self, Clock, is_not_done},
    unfinished::{Filter, Position, following},
};
use crate::work::{plan::rows::WorkRow, sql::Columns};

/// Each row with whether it is running. A filter with a lease and a whole key finds that unit in
/// any state. Only a filter with a key or a time finds a period whose delay has not passed.
pub(crate) fn page(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    after: Option<&Position>,
    limit: usize,
) -> Select<(WorkRow, bool)> {
    let dialect = tables.dialect;
    let is_running = health::of_work(tables, clock).is_running;
    // A cancellation is incomplete until its run's token is raised, which clears the lease's owner.
    let mut is_open = match filter.unit() {
        Some(_) => "1 = 1".to_owned(),
        None => format!(
            "(w.state IN ('waiting', 'running') OR {is_running} \
             OR w.state = 'dismissed' AND w.cause = 'cancelled' AND w.owner_token = l.owner_token)"
        ),
    };
    if !filter.selects_work() {
        is_open += &format!(" AND {} IS NULL", delays::waits_until(clock));
    }
    let sql = format!(
        "SELECT {}, CASE WHEN {is_running} THEN 1 ELSE 0 END AS is_running FROM {} \
         WHERE {}{} AND w.kind IN ('once', 'occurrence', 'extra') AND w.units = 1 AND {is_open} \
            AND {}{}{} ORDER BY w.lease_name, w.work_key LIMIT {limit}",
        WorkRow::selected(),
        health::work(tables, clock),
        filter.scope(tables, clock, "w"),
        filter.work(dialect),
        is_not_done(tables),
        filter.as_of.map(|time| format!(" AND w.updated_at <= {time}")).unwrap_or_default(),
        following(dialect, filter, after),
    );
    Select { sql, decode: |row| Ok((WorkRow::decode(row)?, row.int("is_running")? != 0)) }
}
