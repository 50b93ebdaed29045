//! Reads the response to a list of statements.

use futures_util::TryStreamExt;
use sqlx::{Either, Execute, Executor};

use super::{Driver, Statement, TypedConn};

/// The results of the statements that have finished.
pub struct Response {
    /// For each statement that was sent. Empty if it has no name.
    pub(crate) names: Vec<&'static str>,
    pub(crate) results: Vec<Finished>,
}

pub(crate) struct Finished {
    pub(crate) rows: Vec<Row>,
    /// The rows that a write matched.
    pub(crate) changed: u64,
}

impl Response {
    pub(crate) fn new() -> Self {
        Self { names: Vec::new(), results: Vec::new() }
    }

    /// Adds `sql` to a message, and files its last result under `name`. No literal has a semicolon.
    pub(crate) fn append(&mut self, message: &mut String, name: &'static str, sql: &str) {
        message.extend([if message.is_empty() { "" } else { "; " }, sql]);
        self.names.extend(sql.matches(';').map(|_| "").chain([name]));
    }

    pub(crate) async fn receive<P: Driver>(
        &mut self,
        conn: &mut TypedConn<P>,
        message: impl Execute<'static, P::Db> + 'static,
    ) -> sqlx::Result<()> {
        let (mut parts, mut rows) = (P::executor(conn).fetch_many(message), Vec::new());
        while let Some(part) = parts.try_next().await? {
            match part {
                Either::Right(row) => rows.push(P::row(row)),
                Either::Left(end) => self.results.push(Finished {
                    rows: std::mem::take(&mut rows),
                    changed: P::rows_affected(&end),
                }),
            }
        }
        if self.is_complete() { Ok(()) } else { Err(out_of_step()) }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.results.len() >= self.names.len()
    }

    /// A result for each time that one of these statements ran.
    pub(crate) fn of(&self, wanted: &[Statement]) -> impl Iterator<Item = &Finished> {
        let named = self.names.iter().zip(&self.results);
        named.filter(|(name, _)| wanted.iter().any(|it| it.name == **name)).map(|it| it.1)
    }

    pub(crate) fn changed(&self, statement: Statement) -> u64 {
        self.of(&[statement]).map(|result| result.changed).sum()
    }

    /// The rows that have this column.
    pub(crate) fn rows_with(&self, column: &str) -> impl Iterator<Item = &Row> {
        let rows = self.results.iter().flat_map(|result| &result.rows);
        rows.filter(move |row| row.has(column))
    }

    pub(crate) fn row_with(&self, column: &str) -> Option<&Row> {
        self.rows_with(column).last()
    }

    /// This column of the last row that has it.
    pub(crate) fn int(&self, column: &str) -> sqlx::Result<Option<i64>> {
        self.row_with(column).map_or(Ok(None), |row| row.opt_int(column))
    }

    pub(crate) fn text(&self, column: &str) -> sqlx::Result<Option<String>> {
        self.row_with(column).map_or(Ok(None), |row| row.opt_text(column))
    }

    pub(crate) fn into_rows(self) -> Vec<Row> {
        self.results.into_iter().flat_map(|result| result.rows).collect()
    }
}

pub(crate) fn out_of_step() -> sqlx::Error {
    sqlx::Error::Protocol("received the response to another query".into())
}

/// A row of any database.
pub struct Row(pub(crate) Box<dyn Cells>);

/// The values of a driver's row. Outside a dialect, fence reads only integers and bytes.
pub(crate) trait Cells: Send + Sync {
    fn has(&self, column: &str) -> bool;
    fn int(&self, column: &str) -> sqlx::Result<Option<i64>>;
    fn bytes(&self, column: &str) -> sqlx::Result<Option<&[u8]>>;
}

impl Row {
    pub(crate) fn has(&self, column: &str) -> bool {
        self.0.has(column)
    }

    pub(crate) fn opt_int(&self, column: &str) -> sqlx::Result<Option<i64>> {
        self.0.int(column)
    }

    pub(crate) fn opt_text(&self, column: &str) -> sqlx::Result<Option<String>> {
        Ok(self.0.bytes(column)?.map(|bytes| String::from_utf8_lossy(bytes).into_owned()))
    }

    pub(crate) fn int(&self, column: &str) -> sqlx::Result<i64> {
        self.opt_int(column)?.ok_or_else(|| invalid(column))
    }

    pub(crate) fn count(&self, column: &str) -> sqlx::Result<u64> {
        Ok(self.int(column)?.try_into().unwrap_or(0))
    }

    pub(crate) fn text(&self, column: &str) -> sqlx::Result<String> {
        self.opt_text(column)?.ok_or_else(|| invalid(column))
    }
}

pub(crate) fn invalid(column: &str) -> sqlx::Error {
    sqlx::Error::Decode(format!("column {column} has an invalid value").into())
}
