//! What the SQL rules make of each work row, for a comparison with
//! [`Phase`](crate::work::plan::phase::Phase).

use super::{
    Select, Tables,
    health::{self, Clock, Work, is_not_done},
};
use crate::{
    db::{Link, List, values},
    work::{
        plan::rows::WorkRow,
        sql::{
            Columns,
            transitions::{self, FIND_HELD_BACK},
        },
    },
};

/// The facts about a work row that both SQL and Rust derive.
#[derive(Debug, PartialEq)]
pub(crate) struct Facts {
    pub(crate) is_done: bool,
    pub(crate) is_running: bool,
    pub(crate) is_exhausted: bool,
    pub(crate) is_postponed: bool,
    pub(crate) outcome: Option<String>,
    pub(crate) retry_at: Option<i64>,
}

pub(crate) fn of_all_rows(tables: &Tables, clock: &Clock) -> Select<(WorkRow, Facts)> {
    let Work { is_running, is_exhausted, outcome, retry_at, .. } = health::of_work(tables, clock);
    let sql = format!(
        "SELECT {}, {outcome} AS outcome, {retry_at} AS retry_at, \
            CASE WHEN {} THEN 0 ELSE 1 END AS is_done, \
            CASE WHEN {is_running} THEN 1 ELSE 0 END AS is_running, \
            CASE WHEN {is_exhausted} THEN 1 ELSE 0 END AS is_exhausted, \
            CASE WHEN {} THEN 1 ELSE 0 END AS is_postponed FROM {}",
        WorkRow::selected(),
        is_not_done(tables),
        transitions::is_postponed("w."),
        health::work(tables, clock)
    );
    Select {
        sql,
        decode: |row| {
            let facts = Facts {
                is_done: row.int("is_done")? != 0,
                is_running: row.int("is_running")? != 0,
                is_exhausted: row.int("is_exhausted")? != 0,
                is_postponed: row.int("is_postponed")? != 0,
                outcome: row.opt_text("outcome")?,
                retry_at: row.opt_int("retry_at")?,
            };
            Ok((WorkRow::decode(row)?, facts))
        },
    }
}

/// Whether an acquire that has no plan would leave this row's start to one.
pub(crate) async fn is_held_back(link: &mut Link<'_>, row: &WorkRow) -> sqlx::Result<bool> {
    let values = values!(lease: row.lease_name, work: row.work_key);
    let response = link.read(List::of(&[FIND_HELD_BACK], &values)).await?;
    Ok(response.int("is_held_back")? == Some(1))
}
