//! Terminal writes from `query!` and `query_as!`, which expand to sqlx's `Map`.
//!
//! A `Map` applies its private mapper only to rows from an `Executor`, so the terminal write is
//! one. That trait has the method `describe` only with sqlx's macros, and a crate cannot test the
//! features of another. Hence the feature `query-macros`, which enables them.

use std::fmt;

use futures_util::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use sqlx::{Describe, Either, Execute, Executor, IntoArguments, SqlStr, query::Map};

use crate::{
    base::error::Error,
    db::Backend,
    lease::tx::{
        returning::{Fetch, ReturningQuery, UNDECODED},
        terminal_write::{PendingWrite, Written, statement},
    },
};

/// Needs the feature `query-macros`.
impl<'q, DB: Backend, F, O, A> ReturningQuery<DB> for Map<'q, DB, F, A>
where
    F: FnMut(DB::Row) -> sqlx::Result<O> + Send,
    O: Send + Unpin + 'q,
    A: IntoArguments<DB> + Send + 'q,
{
    type Row = O;

    fn fetch_written<'e>(self, write: &'e mut PendingWrite<'_, DB>) -> Fetch<'e, Vec<O>>
    where
        Self: 'e,
    {
        Box::pin(async move {
            let mut outcome = None;
            let rows = self.fetch(WriteExecutor { write, outcome: &mut outcome });
            let rows: sqlx::Result<_> = rows.collect::<Vec<_>>().await.into_iter().collect();
            let rows = rows.map_err(|error| write.failed(UNDECODED, error))?;
            Ok((rows, outcome.ok_or_else(|| write.unwritten("was not run by sqlx"))??))
        })
    }
}

/// Yields the rows of a successful write, and none after a failure.
struct WriteExecutor<'c, 't, DB: Backend> {
    write: &'c mut PendingWrite<'t, DB>,
    outcome: &'c mut Option<Result<Written, Error>>,
}

impl<'c, DB: Backend> Executor<'c> for WriteExecutor<'c, '_, DB> {
    type Database = DB;

    fn fetch_many<'e, 'q: 'e, E: 'q + Execute<'q, DB>>(
        self,
        query: E,
    ) -> BoxStream<'e, sqlx::Result<Either<DB::QueryResult, DB::Row>>>
    where
        'c: 'e,
    {
        let statement = statement(query);
        let rows = async move {
            let (rows, outcome) = match PendingWrite::run(self.write, statement, true).await {
                Ok((rows, written)) => (rows, Ok(written)),
                Err(error) => (Vec::new(), Err(error)),
            };
            *self.outcome = Some(outcome);
            stream::iter(rows.into_iter().map(Either::Right).map(Ok))
        };
        Box::pin(rows.flatten_stream())
    }

    fn fetch_optional<'e, 'q: 'e, E: 'q + Execute<'q, DB>>(
        self,
        _: E,
    ) -> BoxFuture<'e, sqlx::Result<Option<DB::Row>>>
    where
        'c: 'e,
    {
        unsupported()
    }

    fn prepare_with<'e>(
        self,
        _: SqlStr,
        _: &'e [DB::TypeInfo],
    ) -> BoxFuture<'e, sqlx::Result<DB::Statement>>
    where
        'c: 'e,
    {
        unsupported()
    }

    fn describe<'e>(self, _: SqlStr) -> BoxFuture<'e, sqlx::Result<Describe<DB>>>
    where
        'c: 'e,
    {
        unsupported()
    }
}

/// `Map::fetch` calls only `fetch_many`.
fn unsupported<'e, T>() -> BoxFuture<'e, sqlx::Result<T>> {
    Box::pin(async { Err(sqlx::Error::Protocol("a terminal write can only be fetched".into())) })
}

impl<DB: Backend> fmt::Debug for WriteExecutor<'_, '_, DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteExecutor").finish_non_exhaustive()
    }
}
