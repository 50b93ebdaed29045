//! Counts the failing work that a retry selects, and follows its attempts.
#![cfg_attr(not(feature = "cli"), allow(dead_code))]

use super::{
    Select, Tables,
    health::{self, Clock, Work, is_not_done},
    unfinished::{Filter, Position, following},
};

/// How far the attempts at a unit of work have come.
pub(crate) struct Attempts {
    pub(crate) position: Position,
    pub(crate) ended: i64,
    pub(crate) is_running: bool,
    /// It is open, and waits for no backoff or postponement.
    pub(crate) is_due: bool,
    pub(crate) is_hung: bool,
    /// It has a request, and no attempt has ended since.
    pub(crate) is_requested: bool,
    pub(crate) has_obstacle: bool,
}

/// Which work [`attempts`] reads.
#[derive(Clone, Copy)]
pub(crate) enum Units {
    Failing,
    /// All that was open at this time and is not done, unless it has a cause that lists it.
    OpenAt(i64),
}

fn is_failing(tables: &Tables, clock: &Clock, filter: &Filter) -> String {
    format!("{} AND {}", filter.is_failing(tables, clock), is_not_done(tables))
}

pub(crate) fn count(tables: &Tables, clock: &Clock, filter: &Filter) -> Select<u64> {
    let rows = filter.rows_where(tables, clock, &is_failing(tables, clock, filter));
    Select { sql: format!("SELECT COUNT(*) AS n FROM {rows}"), decode: |row| row.count("n") }
}

pub(crate) fn attempts(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    units: Units,
    after: Option<&Position>,
    limit: usize,
) -> Select<Attempts> {
    let Work { is_running, is_delayed, is_hung, .. } = health::of_work(tables, clock);
    let is_open = "w.state IN ('waiting', 'running')";
    let is_selected = match units {
        Units::Failing => is_failing(tables, clock, filter),
        Units::OpenAt(time) => format!(
            "({is_open} OR w.updated_at >= {time}) AND (w.state = 'dismissed' OR w.cause IS NULL) \
             AND {}",
            is_not_done(tables)
        ),
    };
    let sql = format!(
        "SELECT w.lease_name AS lease_name, w.work_key AS work_key, w.attempts AS attempts, \
            CASE WHEN {is_running} THEN 1 ELSE 0 END AS is_running, \
            CASE WHEN {is_open} AND NOT {is_delayed} THEN 1 ELSE 0 END AS is_due, \
            CASE WHEN {is_hung} THEN 1 ELSE 0 END AS is_hung, \
            CASE WHEN w.request_id IS NOT NULL THEN w.forgiven_attempts END AS requested_after, \
            {} AS obstacle FROM {}{} ORDER BY w.lease_name, w.work_key LIMIT {limit}",
        health::work_obstacle(tables, clock),
        filter.rows_where(tables, clock, &is_selected),
        following(tables.dialect, filter, after)
    );
    Select {
        sql,
        decode: |row| {
            let running = row.int("is_running")?;
            let ended = row.int("attempts")?.saturating_sub(running);
            Ok(Attempts {
                position: [row.text("lease_name")?, row.text("work_key")?],
                ended,
                is_running: running != 0,
                is_due: row.int("is_due")? != 0,
                is_hung: row.int("is_hung")? != 0,
                is_requested: row.opt_int("requested_after")? == Some(ended),
                has_obstacle: health::decode_obstacle(row)?.is_some(),
            })
        },
    }
}
