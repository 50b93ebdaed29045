//! Reads the response to a list of statements.

use futures_util::TryStreamExt;
use sqlx::{Column, Database, Either, Execute, Executor, Row as _};

use super::{Conn, Driver, Statement};

/// The results of the statements that have finished.
pub struct Response<P: Driver> {
    /// For each statement that was sent. Empty if it has no name.
    pub(super) names: Vec<&'static str>,
    pub(super) results: Vec<Finished<P>>,
}

pub(super) struct Finished<P: Driver> {
    pub(super) rows: Vec<Row<P>>,
    /// The rows that a write matched.
    pub(super) changed: u64,
}

impl<P: Driver> Response<P> {
    pub(super) fn new() -> Self {
        Self { names: Vec::new(), results: Vec::new() }
    }

    /// Adds `sql` to a message, and files its last result under `name`. No literal has a semicolon.
    pub(super) fn append(&mut self, message: &mut String, name: &'static str, sql: &str) {
        message.extend([if message.is_empty() { "" } else { "; " }, sql]);
        self.names.extend(sql.matches(';').map(|_| "").chain([name]));
    }

    pub(super) async fn receive(
        &mut self,
        conn: &mut Conn<P>,
        message: impl Execute<'static, P::Db> + 'static,
    ) -> sqlx::Result<()> {
        let (mut parts, mut rows) = (P::executor(conn).fetch_many(message), Vec::new());
        while let Some(part) = parts.try_next().await? {
            match part {
                Either::Right(row) => rows.push(Row(row)),
                Either::Left(end) => self.results.push(Finished {
                    rows: std::mem::take(&mut rows),
                    changed: P::rows_affected(&end),
                }),
            }
        }
        if self.is_complete() { Ok(()) } else { Err(out_of_step()) }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.results.len() >= self.names.len()
    }

    /// A result for each time that one of these statements ran.
    pub(super) fn of(&self, wanted: &[Statement]) -> impl Iterator<Item = &Finished<P>> {
        let named = self.names.iter().zip(&self.results);
        named.filter(|(name, _)| wanted.iter().any(|it| it.name == **name)).map(|it| it.1)
    }

    pub(super) fn changed(&self, statement: Statement) -> u64 {
        self.of(&[statement]).map(|result| result.changed).sum()
    }

    /// The rows that have this column.
    pub(super) fn rows_with(&self, column: &str) -> impl Iterator<Item = &Row<P>> {
        let rows = self.results.iter().flat_map(|result| &result.rows);
        rows.filter(move |row| row.has(column))
    }

    pub(super) fn row_with(&self, column: &str) -> Option<&Row<P>> {
        self.rows_with(column).last()
    }

    /// This column of the last row that has it.
    pub(super) fn int(&self, column: &str) -> sqlx::Result<Option<i64>> {
        self.row_with(column).map_or(Ok(None), |row| row.opt_int(column))
    }

    pub(super) fn text(&self, column: &str) -> sqlx::Result<Option<String>> {
        self.row_with(column).map_or(Ok(None), |row| row.opt_text(column))
    }

    pub(crate) fn into_rows(self) -> Vec<Row<P>> {
        self.results.into_iter().flat_map(|result| result.rows).collect()
    }
}

pub(super) fn out_of_step() -> sqlx::Error {
    sqlx::Error::Protocol("received the response to another query".into())
}

/// A row of any database.
pub(crate) struct Row<P: Driver>(pub(super) <P::Db as Database>::Row);

impl<P: Driver> Row<P> {
    pub(super) fn has(&self, column: &str) -> bool {
        self.0.columns().iter().any(|it| it.name() == column)
    }

    pub(super) fn opt_int(&self, column: &str) -> sqlx::Result<Option<i64>> {
        P::int(&self.0, column)
    }

    pub(super) fn opt_text(&self, column: &str) -> sqlx::Result<Option<String>> {
        Ok(P::bytes(&self.0, column)?.map(|bytes| String::from_utf8_lossy(bytes).into_owned()))
    }

    pub(super) fn int(&self, column: &str) -> sqlx::Result<i64> {
        self.opt_int(column)?.ok_or_else(|| invalid(column))
    }

    pub(super) fn count(&self, column: &str) -> sqlx::Result<u64> {
        Ok(self.int(column)?.try_into().unwrap_or(0))
    }

    pub(super) fn text(&self, column: &str) -> sqlx::Result<String> {
        self.opt_text(column)?.ok_or_else(|| invalid(column))
    }
}

pub(super) fn invalid(column: &str) -> sqlx::Error {
    sqlx::Error::Decode(format!("column {column} has an invalid value").into())
}
