//! A terminal write and its proof.

use std::{
    fmt,
    future::{Future, IntoFuture},
    marker::PhantomData,
    ops::{Bound, RangeBounds},
    pin::Pin,
};

use futures_util::TryStreamExt;
use sqlx::{
    AssertSqlSafe, Database, Either, Execute, Executor, SqlSafeStr, SqlStr, error::BoxDynError,
};

use crate::{
    base::{
        error::{Error, ErrorKind},
        text::excerpt,
    },
    db::{
        Backend, Driver,
        statement::{
            Syntax, ignores_errors,
            upsert::{Upsert, listed_rows},
            upsert_counters::{self, Counters},
            why_not_a_write,
        },
    },
    lease::tx::lifecycle::{FencedTransaction, disconnect_hint},
};

/// Proof that a terminal write affected the required number of rows, by default at least one.
///
/// Only a [terminal write](crate::FencedTx::terminal) creates one, so a function that returns
/// it has written in a fenced transaction. The write is permanent once that transaction commits.
#[derive(Debug, Eq)]
pub struct Written {
    pub(super) rows: u64,
    pub(super) last_insert_id: Option<u64>,
}

/// Compares the number of rows.
impl PartialEq for Written {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
    }
}

impl Written {
    /// The number of affected rows.
    #[must_use]
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// The `AUTO_INCREMENT` value that MySQL or MariaDB reported for this statement. If it
    /// generated several, this is the first.
    ///
    /// Usage: `tx.terminal(insert).await?.last_insert_id()`.
    ///
    /// `None` if the statement set no such value or has a `RETURNING` clause, and always on
    /// PostgreSQL and SQLite: use [`terminal_returning`](crate::FencedTx::terminal_returning).
    #[must_use]
    pub fn last_insert_id(&self) -> Option<u64> {
        self.last_insert_id
    }
}

/// A terminal write that runs when it is awaited. See
/// [`FencedTx::terminal`](crate::FencedTx::terminal).
#[must_use = "a terminal write does nothing until it is awaited"]
pub struct Terminal<'t, DB: Backend> {
    pub(super) write: PendingWrite<'t, DB>,
    /// `None`: there is nothing to send, as for an insert of no rows.
    pub(super) statement: Option<Result<Statement<DB>, Error>>,
}

/// A terminal write that has not succeeded yet. Its transaction cannot commit until it has.
pub struct PendingWrite<'t, DB: Backend> {
    tx: &'t mut FencedTransaction,
    database: PhantomData<fn() -> DB>,
    before: Option<&'static str>,
    pub(super) rows: (Bound<u64>, Bound<u64>),
    /// The beginning of the statement, for errors.
    begins: String,
}

/// What the server sent for a statement.
struct Response<DB: Database> {
    changed: u64,
    returned: u64,
    /// All zero, unless the statement is an [`Upsert`] that counts.
    counters: Counters,
    last_insert_id: Option<u64>,
    /// The returned rows, if the caller wants them.
    rows: Vec<DB::Row>,
}

pub(crate) struct Statement<DB: Database> {
    pub(super) sql: SqlStr,
    arguments: Option<DB::Arguments>,
    persistent: bool,
}

impl<DB: Database> Statement<DB> {
    pub(super) fn of<'q>(mut query: impl Execute<'q, DB>) -> sqlx::Result<Self> {
        let arguments = query.take_arguments().map_err(sqlx::Error::Encode)?;
        Ok(Self { arguments, persistent: query.persistent(), sql: query.sql() })
    }
}

/// The statement runs as it was given: with arguments or without, cached or not.
impl<DB: Database> Execute<'_, DB> for Statement<DB> {
    fn sql(self) -> SqlStr {
        self.sql
    }

    fn statement(&self) -> Option<&DB::Statement> {
        None
    }

    fn take_arguments(&mut self) -> Result<Option<DB::Arguments>, BoxDynError> {
        Ok(self.arguments.take())
    }

    fn persistent(&self) -> bool {
        self.persistent
    }
}

impl<'t, DB: Backend> Terminal<'t, DB> {
    pub(crate) fn new<'q>(tx: &'t mut FencedTransaction, query: impl Execute<'q, DB>) -> Self {
        Self { write: PendingWrite::new(tx), statement: Some(statement(query)) }
    }

    /// Sets the required number of affected rows: `.rows(1..=1)` for exactly one, or `.rows(0..)`
    /// if there may be none.
    pub fn rows(mut self, rows: impl RangeBounds<u64>) -> Self {
        self.write.rows = (rows.start_bound().cloned(), rows.end_bound().cloned());
        self
    }

    async fn write(mut self) -> Result<Written, Error> {
        let written = match self.statement {
            Some(statement) => self.write.run(statement, false).await?.1,
            None if self.write.rows.contains(&0) => Written { rows: 0, last_insert_id: None },
            None => {
                let message = "the terminal write has no row or column to write; this transaction \
                               can only be rolled back";
                return Err(self.write.tx.run().id.error(ErrorKind::Unwritten, message));
            }
        };
        self.write.succeed();
        Ok(written)
    }
}

impl<'t, DB: Backend> PendingWrite<'t, DB> {
    pub(super) fn new(tx: &'t mut FencedTransaction) -> Self {
        // Poisoned until the write has succeeded: one that failed, was dropped half-way or never
        // awaited must not be committed over.
        let before = tx.poison.replace("a terminal write did not succeed, or was not awaited");
        Self {
            tx,
            database: PhantomData,
            before,
            rows: (Bound::Included(1), Bound::Unbounded),
            begins: String::new(),
        }
    }

    pub(super) fn succeed(self) {
        // An earlier write that has failed still counts.
        self.tx.poison = self.before;
    }

    /// Runs the statement and checks its row count. With `fetch`, returns the rows that it wrote.
    pub(crate) async fn run(
        &mut self,
        statement: Result<Statement<DB>, Error>,
        fetch: bool,
    ) -> Result<(Vec<DB::Row>, Written), Error> {
        let mut statement = statement.map_err(|error| self.tx.run().id.named_in(error))?;
        let sql = statement.sql.clone();
        self.begins = beginning(sql.as_str());
        let idle = self.tx.idle_for_too_long();
        let upsert = Upsert::of(sql.as_str(), DB::FenceAdapter::SYNTAX);
        let response = match &upsert {
            Some(Upsert::Uncountable) if !self.rows.contains(&0) => {
                let message = self.message(
                    "was not sent, because the server counts a row as written even if IGNORE or a \
                     nested condition rejects it. Use UPDATE … WHERE, or \
                     `tx.terminal(…).rows(0..)` if the row may stay as it is",
                );
                return Err(self.tx.run().id.error(ErrorKind::NotAWrite, message));
            }
            Some(Upsert::Skips(counting) | Upsert::Guarded(counting)) => {
                statement.sql = AssertSqlSafe(counting.clone()).into_sql_str();
                send_counting_duplicates(self.tx, statement, fetch).await
            }
            _ => send::<DB>(self.tx.used().executor::<DB>(), statement, fetch).await,
        };
        let mut response = response.map_err(|error| {
            self.failed(
                &format!(
                    "failed{}",
                    disconnect_hint(DB::FenceAdapter::DIALECT, idle, Some(&error))
                ),
                error,
            )
        })?;
        let rows = self.count(&response, sql.as_str(), upsert.as_ref())?;
        self.check_count(rows, upsert.as_ref())?;
        if fetch && rows > 0 && response.returned == 0 {
            return Err(self.unwritten(
                "returned no row: add a RETURNING clause, or use `Written::last_insert_id` on \
                 MySQL",
            ));
        }
        if fetch && response.counters.skipped > 0 {
            if rows > 0 {
                return Err(self.unwritten(
                    "returned new rows mixed with unchanged duplicates: insert one row at a time",
                ));
            }
            response.rows.clear();
        }
        // With `id = LAST_INSERT_ID(id)`, a guarded upsert reports the row that it kept.
        let has_row = rows > 0 || matches!(upsert, Some(Upsert::Guarded(_)));
        let last_insert_id = response.last_insert_id.filter(|_| has_row);
        Ok((response.rows, Written { rows, last_insert_id }))
    }

    /// The number of written rows. With RETURNING, MariaDB reports no count, and can return rows
    /// that the statement only tried to write.
    fn count(
        &self,
        response: &Response<DB>,
        sql: &str,
        upsert: Option<&Upsert>,
    ) -> Result<u64, Error> {
        if DB::FenceAdapter::SYNTAX != Syntax::MySql || response.returned == 0 {
            let found_rows = self.tx.shared.connections.job_settings().has_found_rows;
            return Ok(response.counters.written(response.changed, found_rows));
        }
        let clause = match upsert {
            _ if ignores_errors(sql) => "IGNORE",
            Some(Upsert::Guarded(_) | Upsert::Uncountable) => {
                "a conditional ON DUPLICATE KEY UPDATE"
            }
            _ => return Ok(response.returned.saturating_sub(response.counters.skipped)),
        };
        Err(self.unwritten(&format!(
            "changed an unknown number of rows, because MariaDB can return unchanged rows with \
             {clause}: do not combine that with RETURNING"
        )))
    }

    fn check_count(&self, rows: u64, upsert: Option<&Upsert>) -> Result<(), Error> {
        if !self.rows.contains(&rows) {
            return Err(match (rows, upsert) {
                (0, Some(Upsert::Skips(_))) => {
                    self.unwritten("changed no row: it had no row with a new key to insert")
                }
                (0, Some(Upsert::Guarded(_))) => self.unwritten(
                    "changed no row: its IF or CASE kept the old value. If that is fine, use \
                     `tx.terminal(…).rows(0..)`",
                ),
                (0, _) => self.unwritten(
                    "changed no row: none matches its condition (the row is missing, done already, \
                     or has another owner's token)",
                ),
                _ => self.unwritten(&format!(
                    "changed {rows} rows, which is outside the required range"
                )),
            });
        }
        Ok(())
    }

    pub(super) fn unwritten(&self, what: &str) -> Error {
        self.tx.run().id.error(ErrorKind::Unwritten, self.message(what))
    }

    pub(super) fn failed(&self, what: &str, cause: sqlx::Error) -> Error {
        self.tx.run().id.named_in(Error::database(self.message(what), cause))
    }

    fn message(&self, what: &str) -> String {
        let begins = &self.begins;
        format!("the terminal write `{begins}` {what}; this transaction can only be rolled back")
    }
}

/// Reads the whole response: the row count, or an error, comes after the rows.
async fn send<DB: Backend>(
    executor: impl Executor<'_, Database = DB>,
    statement: Statement<DB>,
    fetch: bool,
) -> Result<Response<DB>, sqlx::Error> {
    let mut parts = executor.fetch_many(statement);
    let mut response = Response {
        changed: 0,
        returned: 0,
        counters: Counters::default(),
        last_insert_id: None,
        rows: Vec::new(),
    };
    while let Some(part) = parts.try_next().await? {
        match part {
            Either::Left(result) => {
                response.changed += DB::FenceAdapter::rows_affected(&result);
                response.last_insert_id =
                    response.last_insert_id.or(DB::FenceAdapter::last_insert_id(&result));
            }
            Either::Right(row) => {
                response.returned += 1;
                response.rows.extend(fetch.then_some(row));
            }
        }
    }
    Ok(response)
}

/// As [`send`], for a statement of [`Upsert`] that counts the rows that it keeps.
async fn send_counting_duplicates<DB: Backend>(
    tx: &mut FencedTransaction,
    statement: Statement<DB>,
    fetch: bool,
) -> Result<Response<DB>, sqlx::Error> {
    let listed_rows = listed_rows(statement.sql.as_str());
    tx.used().executor::<DB>().execute(upsert_counters::RESET).await?;
    let response = send(tx.used().executor::<DB>(), statement, fetch).await?;
    let row = tx.used().executor::<DB>().fetch_all(upsert_counters::SELECT).await?.pop();
    let row = DB::FenceAdapter::row(row.ok_or(sqlx::Error::RowNotFound)?);
    Ok(Response { counters: Counters::read(&row, listed_rows)?, ..response })
}

pub(super) fn statement<'q, DB: Backend>(
    query: impl Execute<'q, DB>,
) -> Result<Statement<DB>, Error> {
    let statement = Statement::of(query)
        .map_err(|error| Error::database("an argument could not be encoded", error))?;
    match why_not_a_write(statement.sql.as_str(), DB::FenceAdapter::SYNTAX) {
        None => Ok(statement),
        Some(why) => Err(Error::new(ErrorKind::NotAWrite, why)),
    }
}

/// Enough of a statement to know it by.
fn beginning(sql: &str) -> String {
    const MOST: usize = 60;
    excerpt(sql.split_whitespace().take(MOST).collect::<Vec<_>>().join(" "), MOST)
}

impl<'t, DB: Backend> IntoFuture for Terminal<'t, DB> {
    type Output = Result<Written, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 't>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.write())
    }
}

impl<DB: Backend> fmt::Debug for Terminal<'_, DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Terminal").field("rows", &self.write.rows).finish_non_exhaustive()
    }
}
