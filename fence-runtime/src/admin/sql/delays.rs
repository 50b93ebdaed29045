//! The option `delay` in reports, as SQL over a schedule row `s`, its delay `y` and a work row `w`.
//! While no job has a delay, reports leave its table out.

use super::{Select, Tables, by_key, health::Clock, look_up};

/// Follows `s` in `FROM`. The other functions of this file need it.
pub(super) fn join(tables: &Tables, clock: &Clock) -> String {
    if !clock.has_delays {
        return String::new();
    }
    let condition = "y.lease_name = s.lease_name AND y.schedule_id = s.schedule_id";
    look_up(tables.dialect, tables.delays(), "y", "start_delay", condition)
}

/// In microseconds; 0 for a job without a delay.
pub(super) fn length(clock: &Clock) -> &'static str {
    if clock.has_delays { "COALESCE(y.start_delay, 0)" } else { "0" }
}

/// When the delay of `w` ends. NULL if it has none, or has had an attempt or a step.
fn end_of_wait(clock: &Clock) -> Option<&'static str> {
    let end = "CASE WHEN w.kind = 'occurrence' AND w.attempts = 0 AND w.has_steps = 0 \
               THEN w.period_end + y.start_delay END";
    clock.has_delays.then_some(end)
}

/// The later of `time` and the end of the delay of `w`. Before a first attempt, `time` must be
/// `w.retry_at`.
pub(super) fn after_wait(clock: &Clock, time: &str) -> String {
    match end_of_wait(clock) {
        Some(end) => format!("CASE WHEN {end} > w.retry_at THEN {end} ELSE {time} END"),
        None => time.to_owned(),
    }
}

/// The end of the delay of `w` if that has not passed, and otherwise NULL.
pub(super) fn waits_until(clock: &Clock) -> String {
    match end_of_wait(clock) {
        Some(end) => format!("CASE WHEN {end} > {} THEN {end} END", clock.now),
        None => "NULL".to_owned(),
    }
}

/// Whether `w` is its schedule's latest period whose delay has passed.
pub(super) fn is_latest_due(tables: &Tables, clock: &Clock) -> String {
    if !clock.has_delays {
        return "w.work_key = s.last_key".to_owned();
    }
    format!(
        "CASE WHEN {} IS NULL THEN w.work_key = s.last_key \
            OR y.start_delay > 0 AND EXISTS (SELECT 1 FROM {} \
                WHERE o.lease_name = w.lease_name AND o.schedule_id = w.schedule_id \
                AND o.previous_key = w.work_key AND o.attempts = 0 AND o.has_steps = 0 \
                AND o.period_end > {} - y.start_delay) END",
        waits_until(clock),
        by_key(tables.dialect, tables.work(), "o"),
        clock.now
    )
}

/// When the next period of `s` may start. A period that has ended and waits for its delay has a
/// row, and `next_due_at` is already past it.
pub(super) fn next_start(tables: &Tables, clock: &Clock) -> String {
    if !clock.has_delays {
        return "s.next_due_at".to_owned();
    }
    format!(
        "COALESCE((SELECT MIN(o.period_end) FROM {} \
            WHERE o.lease_name = s.lease_name AND o.schedule_id = s.schedule_id \
            AND o.ordinal IS NOT NULL AND o.state = 'waiting' AND o.owner_token IS NULL) \
            + y.start_delay, s.next_due_at + {})",
        by_key(tables.dialect, tables.work(), "o"),
        length(clock)
    )
}

/// A row if any job has a delay.
pub(crate) fn any(tables: &Tables) -> Select<()> {
    Select { sql: format!("SELECT 1 FROM {} LIMIT 1", tables.delays()), decode: |_| Ok(()) }
}
