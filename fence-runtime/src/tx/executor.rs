//! The executor of a job's statements, which fails them when their connection goes silent.

use std::{fmt, sync::Arc};

use futures_util::{future::BoxFuture, stream::BoxStream};
use sqlx::{Describe, Either, Execute, Executor, Result, SqlStr};

use super::silence::Watch;
use crate::backend::Backend;

pub(super) struct Watched<DB: Backend, E>(pub(super) E, pub(super) Arc<Watch<DB>>);

impl<'c, DB: Backend, E: Executor<'c, Database = DB>> Executor<'c> for Watched<DB, E> {
    type Database = DB;

    fn fetch_many<'e, 'q: 'e, Q: 'q + Execute<'q, DB>>(
        self,
        query: Q,
    ) -> BoxStream<'e, Result<Either<DB::QueryResult, DB::Row>>>
    where
        'c: 'e,
    {
        self.1.stream(self.0.fetch_many(query))
    }

    fn fetch_optional<'e, 'q: 'e, Q: 'q + Execute<'q, DB>>(
        self,
        query: Q,
    ) -> BoxFuture<'e, Result<Option<DB::Row>>>
    where
        'c: 'e,
    {
        Box::pin(self.1.future(self.0.fetch_optional(query)))
    }

    fn prepare_with<'e>(
        self,
        sql: SqlStr,
        parameters: &'e [DB::TypeInfo],
    ) -> BoxFuture<'e, Result<DB::Statement>>
    where
        'c: 'e,
    {
        Box::pin(self.1.future(self.0.prepare_with(sql, parameters)))
    }

    fn describe<'e>(self, sql: SqlStr) -> BoxFuture<'e, Result<Describe<DB>>>
    where
        'c: 'e,
    {
        self.0.describe(sql)
    }
}

impl<DB: Backend, E: fmt::Debug> fmt::Debug for Watched<DB, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
