//! A write through a pool wrapper compiles, as the manual says. Rejecting it would break programs.

use fence_runtime::{FenceCtx, fenced_job};
use futures_util::{future::BoxFuture, stream::BoxStream};
use sqlx::{
    Describe, Either, Execute, Executor, PgPool, Postgres, Result, SqlStr,
    postgres::{PgQueryResult, PgRow, PgStatement, PgTypeInfo},
};

#[derive(Debug)]
struct Wrapper(PgPool);

impl<'c> Executor<'c> for &Wrapper {
    type Database = Postgres;

    fn fetch_many<'e, 'q: 'e, Q: 'q + Execute<'q, Postgres>>(
        self,
        query: Q,
    ) -> BoxStream<'e, Result<Either<PgQueryResult, PgRow>>>
    where
        'c: 'e,
    {
        self.0.fetch_many(query)
    }

    fn fetch_optional<'e, 'q: 'e, Q: 'q + Execute<'q, Postgres>>(
        self,
        query: Q,
    ) -> BoxFuture<'e, Result<Option<PgRow>>>
    where
        'c: 'e,
    {
        self.0.fetch_optional(query)
    }

    fn prepare_with<'e>(
        self,
        sql: SqlStr,
        parameters: &'e [PgTypeInfo],
    ) -> BoxFuture<'e, Result<PgStatement>>
    where
        'c: 'e,
    {
        self.0.prepare_with(sql, parameters)
    }

    fn describe<'e>(self, sql: SqlStr) -> BoxFuture<'e, Result<Describe<Postgres>>>
    where
        'c: 'e,
    {
        self.0.describe(sql)
    }
}

struct State {
    pool: Wrapper,
}

#[fenced_job(lease = "ui:wrapper")]
async fn job(_ctx: &FenceCtx<Postgres>, state: &State) -> Result<()> {
    sqlx::query("DELETE FROM releases").execute(&state.pool).await.map(drop)
}
