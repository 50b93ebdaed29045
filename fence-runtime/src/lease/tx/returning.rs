//! A terminal write that returns rows.

use std::{fmt, ops::RangeBounds};

use futures_util::future::BoxFuture;
use sqlx::{
    FromRow, IntoArguments,
    query::{Query, QueryAs, QueryScalar},
};

use crate::{
    base::error::Error,
    db::Backend,
    lease::tx::{
        lifecycle::FencedTransaction,
        terminal_write::{PendingWrite, Statement, Written, statement},
    },
};

pub(super) const UNDECODED: &str = "returned a row that could not be decoded";

/// Boxed, so that a job's future is `Send` whatever lifetimes the query's type has.
pub(super) type Fetch<'e, T> = BoxFuture<'e, Result<(T, Written), Error>>;

/// A terminal write that returns rows. See
/// [`FencedTx::terminal_returning`](crate::FencedTx::terminal_returning).
#[must_use = "a terminal write does nothing until `fetch_one` or `fetch_all` is awaited"]
pub struct Returning<'t, DB: Backend, Q> {
    write: PendingWrite<'t, DB>,
    query: Q,
}

impl<'t, DB: Backend, Q: ReturningQuery<DB>> Returning<'t, DB, Q> {
    pub(super) fn new(tx: &'t mut FencedTransaction, query: Q) -> Self {
        Self { write: PendingWrite::new(tx), query }
    }

    /// Sets the required number of affected rows, like [`Terminal::rows`](crate::Terminal::rows).
    pub fn rows(mut self, rows: impl RangeBounds<u64>) -> Self {
        self.write.rows = (rows.start_bound().cloned(), rows.end_bound().cloned());
        self
    }

    /// Runs a write of exactly one row, and returns that row with the proof.
    ///
    /// # Errors
    /// As [`fetch_all`](Self::fetch_all), and [`Unwritten`](crate::ErrorKind::Unwritten) for any
    /// other number of rows.
    pub fn fetch_one<'e>(mut self) -> Fetch<'e, Q::Row>
    where
        't: 'e,
        Q: 'e,
    {
        Box::pin(async move {
            let (rows, written) = self.query.fetch_written(&mut self.write).await?;
            let count = rows.len();
            let Ok([row]) = <[_; 1]>::try_from(rows) else {
                return Err(self.write.unwritten(&format!(
                    "returned {count} rows, but `fetch_one` requires exactly one: correct the \
                     statement, or use `fetch_all`"
                )));
            };
            self.write.succeed();
            Ok((row, written))
        })
    }

    /// Runs the write, and returns its rows with the proof.
    ///
    /// # Errors
    /// As [`FencedTx::terminal`](crate::FencedTx::terminal). Also
    /// [`Unwritten`](crate::ErrorKind::Unwritten) if the statement does not return the rows that it
    /// wrote, and [`Database`](crate::ErrorKind::Database) if a row cannot be decoded. After an
    /// error or a cancellation, the transaction can only be rolled back.
    pub fn fetch_all<'e>(mut self) -> Fetch<'e, Vec<Q::Row>>
    where
        't: 'e,
        Q: 'e,
    {
        Box::pin(async move {
            let fetched = self.query.fetch_written(&mut self.write).await?;
            self.write.succeed();
            Ok(fetched)
        })
    }
}

impl<DB: Backend, Q> fmt::Debug for Returning<'_, DB, Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Returning").field("rows", &self.write.rows).finish_non_exhaustive()
    }
}

/// An sqlx query with a row type: `query`, `query_as`, `query_scalar` or `query_scalar!`. The
/// feature `query-macros` adds `query!`, `query_as!` and `query(…).map(…)`.
///
/// Other crates cannot implement this trait.
#[diagnostic::on_unimplemented(
    message = "`terminal_returning` cannot fetch rows from this query",
    label = "not a supported query of `{DB}`",
    note = "`query!`, `query_as!` and `.map(…)` need the feature `query-macros` of `fence-runtime`",
    note = "pass plain SQL to `sqlx::query`, `query_as` or `query_scalar` first"
)]
pub trait ReturningQuery<DB: Backend>: Send + Sized {
    /// The type of a returned row.
    type Row: Send;

    // `PendingWrite` is not exported, which seals the trait.
    #[doc(hidden)]
    fn fetch_written<'e>(self, write: &'e mut PendingWrite<'_, DB>) -> Fetch<'e, Vec<Self::Row>>
    where
        Self: 'e;
}

impl<DB: Backend, A: IntoArguments<DB> + Send> ReturningQuery<DB> for Query<'_, DB, A> {
    type Row = DB::Row;

    fn fetch_written<'e>(self, write: &'e mut PendingWrite<'_, DB>) -> Fetch<'e, Vec<Self::Row>>
    where
        Self: 'e,
    {
        Box::pin(fetch(write, statement(self), Ok))
    }
}

impl<DB: Backend, O: Send, A: IntoArguments<DB> + Send> ReturningQuery<DB> for QueryAs<'_, DB, O, A>
where
    O: for<'r> FromRow<'r, DB::Row>,
{
    type Row = O;

    fn fetch_written<'e>(self, write: &'e mut PendingWrite<'_, DB>) -> Fetch<'e, Vec<Self::Row>>
    where
        Self: 'e,
    {
        Box::pin(fetch(write, statement(self), |row| O::from_row(&row)))
    }
}

impl<DB: Backend, O: Send, A: IntoArguments<DB> + Send> ReturningQuery<DB>
    for QueryScalar<'_, DB, O, A>
where
    (O,): for<'r> FromRow<'r, DB::Row>,
{
    type Row = O;

    fn fetch_written<'e>(self, write: &'e mut PendingWrite<'_, DB>) -> Fetch<'e, Vec<Self::Row>>
    where
        Self: 'e,
    {
        Box::pin(fetch(write, statement(self), |row| Ok(<(O,)>::from_row(&row)?.0)))
    }
}

async fn fetch<DB: Backend, O>(
    write: &mut PendingWrite<'_, DB>,
    statement: Result<Statement<DB>, Error>,
    decode: fn(DB::Row) -> sqlx::Result<O>,
) -> Result<(Vec<O>, Written), Error> {
    let (rows, written) = PendingWrite::run(write, statement, true).await?;
    let rows: sqlx::Result<_> = rows.into_iter().map(decode).collect();
    Ok((rows.map_err(|error| write.failed(UNDECODED, error))?, written))
}
