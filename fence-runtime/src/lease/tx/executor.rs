//! The executor of a job's statements, which screens them, and fails them when their connection
//! goes silent.

use std::{fmt, sync::Arc};

use futures_util::{
    future::{self, BoxFuture},
    stream::{self, BoxStream},
};
use sqlx::{Describe, Either, Execute, Executor, Result, SqlStr};

use super::{screen::Screen, silence::Watch, terminal_write::Statement};
use crate::db::{Backend, Driver, hidden_sqlx, statement::Syntax};

pub(super) struct Watched<E> {
    pub(super) inner: E,
    pub(super) watch: Arc<Watch>,
    pub(super) screen: Screen,
}

/// Reading a query's SQL consumes it, so other databases get their query untouched.
const fn is_screened<DB: Backend>() -> bool {
    matches!(DB::FenceAdapter::SYNTAX, Syntax::MySql)
}

impl<E> Watched<E> {
    fn screened<'q, DB: Backend>(&self, query: impl Execute<'q, DB>) -> Result<Statement<DB>> {
        let statement = Statement::of(query)?;
        self.screen.check(statement.sql.as_str())?;
        Ok(statement)
    }
}

impl<'c, DB: Backend, E: Executor<'c, Database = DB>> Executor<'c> for Watched<E> {
    type Database = DB;

    fn fetch_many<'e, 'q: 'e, Q: 'q + Execute<'q, DB>>(
        self,
        query: Q,
    ) -> BoxStream<'e, Result<Either<DB::QueryResult, DB::Row>>>
    where
        'c: 'e,
    {
        if !const { is_screened::<DB>() } {
            return self.watch.stream(self.inner.fetch_many(query));
        }
        match self.screened(query) {
            Ok(statement) => self.watch.stream(self.inner.fetch_many(statement)),
            Err(error) => Box::pin(stream::iter([Err(error)])),
        }
    }

    fn fetch_optional<'e, 'q: 'e, Q: 'q + Execute<'q, DB>>(
        self,
        query: Q,
    ) -> BoxFuture<'e, Result<Option<DB::Row>>>
    where
        'c: 'e,
    {
        if !const { is_screened::<DB>() } {
            return Box::pin(self.watch.future(self.inner.fetch_optional(query)));
        }
        match self.screened(query) {
            Ok(statement) => Box::pin(self.watch.future(self.inner.fetch_optional(statement))),
            Err(error) => Box::pin(future::err(error)),
        }
    }

    fn prepare_with<'e>(
        self,
        sql: SqlStr,
        parameters: &'e [DB::TypeInfo],
    ) -> BoxFuture<'e, Result<DB::Statement>>
    where
        'c: 'e,
    {
        Box::pin(self.watch.future(self.inner.prepare_with(sql, parameters)))
    }

    fn describe<'e>(self, sql: SqlStr) -> BoxFuture<'e, Result<Describe<DB>>>
    where
        'c: 'e,
    {
        hidden_sqlx::describe(self.inner, sql)
    }
}

impl<E: fmt::Debug> fmt::Debug for Watched<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}
