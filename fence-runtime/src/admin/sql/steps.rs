//! The latest record of each unit of work that has steps. No query here reads a result.

use super::{Select, Tables, by_key, columns, keys};

/// How many characters of a cursor a report has.
const CURSOR_SHOWN: usize = 200;

pub(crate) struct StepRow {
    pub(crate) lease: String,
    pub(crate) work_key: String,
    pub(crate) step: String,
    pub(crate) records: u64,
    pub(crate) batches: Option<u64>,
    pub(crate) cursor: Option<String>,
    pub(crate) is_finished: bool,
    pub(crate) recorded_at: i64,
}

/// When the work row `w` recorded its latest step or batch, or NULL if it has none.
pub(super) fn latest_time(tables: &Tables) -> String {
    format!(
        "CASE WHEN w.has_steps = 1 THEN (SELECT MAX(t.recorded_at) FROM {} \
            WHERE t.lease_name = w.lease_name AND t.work_key = w.work_key) END",
        by_key(tables.dialect, tables.steps(), "t")
    )
}

pub(crate) fn latest(tables: &Tables, leases: &[String]) -> Select<StepRow> {
    let (stored, work) = (
        "lease_name work_key step batches finished recorded_at",
        "PARTITION BY lease_name, work_key",
    );
    let sql = format!(
        "SELECT {}, r.shown AS shown, r.records AS records \
         FROM (SELECT {}, \
            SUBSTR(last_cursor, 1, {CURSOR_SHOWN}) AS shown, COUNT(*) OVER ({work}) AS records, \
            ROW_NUMBER() OVER ({work} ORDER BY ordinal DESC) AS place \
         FROM {} s WHERE lease_name IN ({})) r WHERE r.place = 1",
        columns("r", stored),
        columns("s", stored),
        tables.steps(),
        keys(tables.dialect, leases)
    );
    Select {
        sql,
        decode: |row| {
            Ok(StepRow {
                lease: row.text("lease_name")?,
                work_key: row.text("work_key")?,
                step: row.text("step")?,
                records: row.count("records")?,
                batches: row.opt_int("batches")?.map(i64::unsigned_abs),
                cursor: row.opt_text("shown")?,
                is_finished: row.int("finished")? != 0,
                recorded_at: row.int("recorded_at")?,
            })
        },
    }
}
