//! Reads a few work rows in any state, to explain why an action has had no effect.

use super::{
    Select, Tables, delays,
    health::{self, Clock, Work, is_not_done, is_shown},
    unfinished::Filter,
};
use crate::work::{
    plan::{effects::Unit, phase::Phase, rows::WorkRow},
    sql::Columns,
};

/// What a [`Unit`] borrows.
pub(crate) struct StoredUnit {
    pub(crate) row: WorkRow,
    phase: Phase,
    is_listed: bool,
    is_delayed: bool,
    waits_until: Option<i64>,
    is_latest: bool,
}

impl StoredUnit {
    pub(crate) fn unit(&self) -> Unit<'_> {
        let &Self { ref row, phase, is_listed, is_delayed, waits_until, is_latest } = self;
        Unit { row, phase, is_listed, is_delayed, waits_until, is_latest }
    }
}

/// The rows that have changed last. Only a filter with a key or a time finds closed work.
pub(crate) fn latest(
    tables: &Tables,
    clock: &Clock,
    filter: &Filter,
    limit: usize,
) -> Select<StoredUnit> {
    let dialect = tables.dialect;
    let Work { is_running, is_listed, is_delayed, .. } = health::of_work(tables, clock);
    let is_shown = is_shown(tables);
    let mut selected = filter.work(dialect);
    if selected.is_empty() {
        selected = format!(" AND {is_shown}");
    }
    let sql = format!(
        "SELECT {}, CASE WHEN {} THEN 0 ELSE 1 END AS is_done, \
            CASE WHEN {is_running} THEN 1 ELSE 0 END AS is_running, \
            CASE WHEN {is_listed} AND {is_shown} THEN 1 ELSE 0 END AS is_listed, \
            CASE WHEN {is_delayed} THEN 1 ELSE 0 END AS is_delayed, \
            CASE WHEN {} THEN 1 ELSE 0 END AS is_latest, {} AS waits_until \
         FROM {} WHERE {}{selected} ORDER BY w.updated_at DESC LIMIT {limit}",
        WorkRow::selected(),
        is_not_done(tables),
        delays::is_latest_due(tables, clock),
        dialect.to_integer(&delays::waits_until(clock)),
        health::work(tables, clock),
        filter.scope(tables, clock, "w"),
    );
    Select {
        sql,
        decode: |stored| {
            let row = WorkRow::decode(stored)?;
            let phase = if stored.int("is_done")? != 0 {
                Phase::Done
            } else if stored.int("is_running")? != 0 {
                Phase::Running
            } else {
                row.phase()
            };
            Ok(StoredUnit {
                row,
                phase,
                is_listed: stored.int("is_listed")? != 0,
                is_delayed: stored.int("is_delayed")? != 0,
                waits_until: stored.opt_int("waits_until")?,
                is_latest: stored.int("is_latest")? != 0,
            })
        },
    }
}
