//! Lists pending requests, and reads what is known of an occurrence.

use super::{Select, Tables, columns, keys, starts_with};
use crate::{
    base::model::{lease::LeaseName, period::Times},
    work::{plan::rows::WorkRow, sql::Columns},
};

/// How many pending requests are listed for a job.
const LISTED: usize = 100;

pub(crate) fn pending(tables: &Tables, names: &[String]) -> Select<WorkRow> {
    let sql = format!(
        "SELECT * FROM (SELECT {}, ROW_NUMBER() OVER (PARTITION BY w.lease_name, w.job \
            ORDER BY w.requested_at, w.request_id) AS place FROM {} w \
            WHERE w.lease_name IN ({}) AND w.request_id IS NOT NULL) r \
         WHERE r.place <= {LISTED} ORDER BY r.place",
        WorkRow::selected(),
        tables.work(),
        keys(tables.dialect, names)
    );
    Select { sql, decode: WorkRow::decode }
}

/// A schedule's rows that may have a key with this prefix: the first few with one, and its ranges.
pub(crate) fn rows_with_prefix(
    tables: &Tables,
    (lease, schedule_id): (&LeaseName, i64),
    prefix: &str,
    limit: usize,
) -> Select<WorkRow> {
    let (columns, work, lease) =
        (WorkRow::selected(), tables.work(), tables.dialect.key(lease.as_str()));
    let rows = format!(
        "SELECT {columns} FROM {work} w WHERE w.lease_name = {lease} \
         AND w.schedule_id = {schedule_id}"
    );
    let sql = format!(
        "SELECT * FROM ({rows} AND w.units = 1 AND {} ORDER BY w.work_key LIMIT {limit}) singles \
         UNION ALL {rows} AND w.units > 1",
        starts_with(tables.dialect, "w.work_key", prefix)
    );
    Select { sql, decode: WorkRow::decode }
}

/// The first occurrences with this prefix that ran or were skipped, each with the period of its
/// latest run, or else of its skip. One that a schedule edit replaced has none. An exact match
/// comes first.
pub(crate) fn recorded(
    tables: &Tables,
    (lease, schedule_id): (&LeaseName, i64),
    prefix: &str,
    limit: usize,
) -> Select<(String, Times)> {
    let of_job = format!(
        "h.lease_name = {lease} AND h.job IN (SELECT n.job FROM {} n \
            WHERE n.lease_name = {lease} AND n.schedule_id = {schedule_id})",
        tables.names(),
        lease = tables.dialect.key(lease.as_str())
    );
    let sql = format!(
        "SELECT {0} FROM (SELECT {0}, ROW_NUMBER() OVER (PARTITION BY h.work_key \
            ORDER BY CASE WHEN h.outcome = 'succeeded' THEN 0 \
                WHEN h.previous_at = h.due_at THEN 1 \
                WHEN h.outcome = 'given_up' THEN 2 ELSE 3 END, \
                h.fence_token DESC, h.started_at DESC) AS place FROM {1} h \
            WHERE {2} AND {3} AND h.previous_at IS NOT NULL AND h.work_key NOT LIKE 'request/%') h \
         WHERE h.place = 1 ORDER BY 1 LIMIT {limit}",
        columns("h", "work_key previous_at due_at next_at"),
        tables.history(),
        of_job,
        starts_with(tables.dialect, "h.work_key", prefix)
    );
    Select {
        sql,
        decode: |row| {
            let (previous, at, next) =
                (row.int("previous_at")?, row.int("due_at")?, row.int("next_at")?);
            Ok((row.text("work_key")?, Times { previous, at, next }))
        },
    }
}
