//! Makes an upsert count the rows that it keeps, and corrects the server's row count with that.
//!
//! The counters go into the tests of `IF` and `CASE`, and not into their results. An expression
//! around a result would change how the server converts it, as for a BIT beside a bit literal.

use std::ops::Range;

use crate::db::Row;

/// Runs before a statement that counts.
pub(crate) const RESET: &str =
    "SET @fence_duplicates = 0, @fence_kept_columns = 0, @fence_skipped = 0, @fence_rejected = 0";
/// Runs right after it. `FOUND_ROWS()` is the number of rows of an `INSERT … SELECT`, or more if
/// that has a `LIMIT`.
pub(crate) const SELECT: &str = "SELECT FOUND_ROWS() AS selected, \
    CAST(@fence_duplicates AS UNSIGNED) AS duplicates, \
    CAST(@fence_skipped AS UNSIGNED) AS skipped, CAST(@fence_rejected AS UNSIGNED) AS rejected";

/// Runs first for each duplicate. Like every counter, it evaluates to true.
const ON_DUPLICATE: &str =
    "(@fence_duplicates := @fence_duplicates + 1) + (@fence_kept_columns := 0)";

/// The first operand of an `IF`, or what follows a `WHEN`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Test {
    pub(super) place: Range<usize>,
    /// The `x` of `CASE x WHEN …`.
    pub(super) operand: Option<Range<usize>>,
    pub(super) keeps_if_true: bool,
    pub(super) keeps_if_false: bool,
}

/// Counts in the tests of each guarded assignment, which are in the order of the statement.
/// `others_keep` is SQL that is 1 if the remaining assignments leave their columns unchanged.
pub(super) fn in_tests(sql: &str, guards: &[&[Test]], others_keep: &str) -> String {
    let mut counting = String::new();
    let mut copied = 0;
    for (number, tests) in guards.iter().enumerate() {
        let on_keep = match number {
            0 => on_first_keep(others_keep, guards.len()),
            _ => on_keep("1", guards.len()),
        };
        for test in *tests {
            let mut counted = test.counted(sql, &on_keep);
            if copied == 0 {
                counted = format!("IF({ON_DUPLICATE}, {counted}, 0)");
            }
            // The operand moves from the `CASE` into each of its tests.
            if let Some(operand) = test.operand.as_ref().filter(|it| it.start >= copied) {
                counting.extend([&sql[copied..operand.start], " "]);
                copied = operand.end;
            }
            counting.extend([&sql[copied..test.place.start], " ", &counted]);
            copied = test.place.end;
        }
    }
    counting + &sql[copied..]
}

/// `column = column` has no test, so it gets one whose results are both the column at `place`.
pub(super) fn around_column(sql: &str, place: Range<usize>) -> String {
    let column = &sql[place.clone()];
    let on_keep = on_first_keep("1", 1);
    let mut counting = sql.to_owned();
    counting
        .replace_range(place, &format!("IF(IF({ON_DUPLICATE}, {on_keep}, 0), {column}, {column})"));
    counting
}

fn on_first_keep(others_keep: &str, guards: usize) -> String {
    format!("(@fence_skipped := @fence_skipped + 1) + {}", on_keep(others_keep, guards))
}

/// The row is rejected once all `guards` have kept their columns.
fn on_keep(step: &str, guards: usize) -> String {
    format!(
        "IF((@fence_kept_columns := @fence_kept_columns + ({step})) = {guards}, \
         @fence_rejected := @fence_rejected + 1, 1)"
    )
}

impl Test {
    /// An equivalent test that also evaluates `on_keep` if its outcome keeps the column.
    fn counted(&self, sql: &str, on_keep: &str) -> String {
        let mut test = sql[self.place.clone()].to_owned();
        if let Some(operand) = &self.operand {
            test = format!("CASE {} WHEN {test} THEN 1 END", &sql[operand.clone()]);
        }
        let if_true = if self.keeps_if_true { on_keep } else { "1" };
        let if_false = if self.keeps_if_false { on_keep } else { "1" };
        format!("IF({test}, {if_true}, 0 = {if_false})")
    }
}

/// What a statement has counted.
#[derive(Default)]
pub(crate) struct Counters {
    /// The rows that it tried to insert.
    rows: u64,
    duplicates: u64,
    /// The duplicates whose first guarded column it kept.
    pub(crate) skipped: u64,
    /// The duplicates of which it kept every column. A trigger may still have changed them.
    rejected: u64,
}

impl Counters {
    /// Reads the row of [`SELECT`]. `listed_rows` is `None` for an `INSERT … SELECT`.
    pub(crate) fn read(row: &Row, listed_rows: Option<u64>) -> sqlx::Result<Self> {
        // MariaDB reports no rows for a query that reads no table, which has one.
        let selected = row.count("selected")?.max(1);
        Ok(Self {
            rows: listed_rows.unwrap_or(selected),
            duplicates: row.count("duplicates")?,
            skipped: row.count("skipped")?,
            rejected: row.count("rejected")?,
        })
    }

    /// The server's count without the rows that were kept. It counts one for a new row, two for a
    /// changed one, and one for an unchanged one if the connection has `found_rows`.
    pub(crate) fn written(&self, affected: u64, found_rows: bool) -> u64 {
        let is_one_changed_row = self.rows == 1 && affected == 2;
        let unchanged = if found_rows && !is_one_changed_row { self.skipped } else { 0 };
        let written = affected.saturating_sub(unchanged);
        if self.rejected == 0 {
            return written;
        }
        // A BEFORE UPDATE trigger makes the server count a rejected row as changed.
        written.min((self.rows + self.duplicates).saturating_sub(2 * self.rejected))
    }
}
