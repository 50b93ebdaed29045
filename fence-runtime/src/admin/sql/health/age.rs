//! Since when required work has been due without progress, whatever the cause. Health ignores it.

use super::{Clock, attempt::Attempt};
use crate::{
    admin::sql::{delays, steps},
    db::Tables,
};

/// For the work row `w`. NULL unless it is required, due and still being tried.
pub(crate) fn work_since(tables: &Tables, clock: &Clock) -> String {
    let latest_step = steps::latest_time(tables);
    let is_exhausted = Attempt::new(tables.dialect, clock).is_exhausted;
    let waits_until = delays::waits_until(clock);
    let delay = delays::length(clock);
    let is_rerun =
        "w.completion_key <> w.work_key OR w.request_kind = 'rerun' AND w.ordinal IS NULL";
    // `once` work stores no first start, but its deadline in `first_due_at` outlasts its attempts.
    let started_at = "COALESCE(w.started_at, w.updated_at)";
    let due_at = format!(
        "CASE WHEN {is_rerun} THEN w.requested_at \
         WHEN w.period_end IS NOT NULL THEN w.period_end + {delay} \
         WHEN w.first_due_at < {started_at} THEN w.first_due_at ELSE {started_at} END"
    );
    format!(
        "CASE WHEN w.state IN ('waiting', 'running') AND w.required = 1 \
         THEN CASE WHEN {waits_until} IS NULL AND NOT {is_exhausted} \
            THEN COALESCE({latest_step}, {due_at}) END END"
    )
}

/// For the next period of the schedule row `s`, which has no work row yet. It may be in the future.
pub(crate) fn next_period_since(clock: &Clock) -> String {
    let delay = delays::length(clock);
    format!("CASE WHEN s.required = 1 AND s.state = 'active' THEN s.next_due_at + {delay} END")
}
