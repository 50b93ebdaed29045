//! The latest record of each unit of work that has steps. No query here reads a result.

use super::{Select, Sql, Tables, by_key, columns, health::Clock, keys};
use crate::backend::{Link, Protocol, fetch, optional::is_unusable, statement::Dialect};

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

/// Whether this login may read the columns that [`latest_time`] needs.
pub(crate) async fn are_readable<P: Protocol>(link: &mut Link<'_, P>) -> sqlx::Result<bool> {
    const COLUMNS: [&str; 3] = ["lease_name", "work_key", "recorded_at"];
    let steps = link.tables.steps();
    // A denied query would add an error to PostgreSQL's log for each report.
    let sql = if P::DIALECT == Dialect::Postgres {
        let table = format!("to_regclass({})", P::key(&steps));
        let tests = COLUMNS.map(|it| format!("has_column_privilege({table}, '{it}', 'SELECT')"));
        format!("SELECT 1 WHERE {}", tests.join(" AND "))
    } else {
        format!("SELECT COUNT(*) FROM (SELECT {} FROM {steps} LIMIT 1) t", COLUMNS.join(", "))
    };
    match fetch::<P>(link.conn, &sql).await {
        Err(error) if is_unusable::<P>(&error) => Ok(false),
        found => Ok(!found?.is_empty()),
    }
}

/// When the work row `w` recorded its latest step or batch, or NULL if it has none. `None` if this
/// login cannot read that.
pub(super) fn latest_time<P: Sql>(tables: &Tables, clock: &Clock) -> Option<String> {
    clock.can_read_steps.then(|| {
        format!(
            "CASE WHEN w.has_steps = 1 THEN (SELECT MAX(t.recorded_at) FROM {} \
                WHERE t.lease_name = w.lease_name AND t.work_key = w.work_key) END",
            by_key::<P>(tables.steps(), "t")
        )
    })
}

/// Whether `w` has a record, as far as this login can tell. `has_steps` is set before the first.
pub(super) fn may_exist<P: Sql>(tables: &Tables, clock: &Clock) -> String {
    match latest_time::<P>(tables, clock) {
        Some(time) => format!("{time} IS NOT NULL"),
        None => "w.has_steps = 1".to_owned(),
    }
}

pub(crate) fn latest<P: Sql>(tables: &Tables, leases: &[String]) -> Select<P, StepRow> {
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
        keys::<P>(leases)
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
