//! The pool of sqlx 0.9, for the tests that run on both versions.
//!
//! The test binary `old_pool` compiles those tests again, with its own module of this name.

use fence_runtime::FenceCtx;
use fence_tests::{jobs::Body, owner::Named, stepper::Answer};
use sqlx::Database;

use super::*;

/// A test's database, as the service's version of sqlx sees it.
pub(super) trait PoolDb: TestDb {
    type Sqlx: Database;
    /// What a job needs to get its fenced pool.
    type Source: Clone + Send + Sync + 'static;

    fn convert(options: ConnectOptionsOf<Self::Db>) -> ConnectOptionsOf<Self::Sqlx>;

    fn pool_of_fence(service: &PoolOf<Self>, options: ConnectOptionsOf<Self::Db>)
    -> Pool<Self::Db>;

    fn source(service: &PoolOf<Self>) -> Self::Source;

    fn fenced_pool<'c>(
        ctx: &'c FenceCtx<Self::Db, Named>,
        source: &'c Self::Source,
    ) -> Body<'c, PoolOf<Self>, Error>;

    /// As [`TestDb::run`], on a connection of the pool.
    fn send(
        conn: &mut <Self::Sqlx as Database>::Connection,
        sql: &str,
    ) -> impl Future<Output = Answer> + Send;
}

impl<D: TestDb> PoolDb for D {
    type Sqlx = D::Db;
    type Source = ();

    fn convert(options: ConnectOptionsOf<D::Db>) -> ConnectOptionsOf<D::Db> {
        options
    }

    fn pool_of_fence(service: &Pool<D::Db>, _: ConnectOptionsOf<D::Db>) -> Pool<D::Db> {
        service.clone()
    }

    fn source(_: &Pool<D::Db>) {}

    fn fenced_pool<'c>(
        ctx: &'c FenceCtx<D::Db, Named>,
        (): &'c (),
    ) -> Body<'c, Pool<D::Db>, Error> {
        Box::pin(ctx.fenced_pool())
    }

    fn send(
        conn: &mut <D::Db as Database>::Connection,
        sql: &str,
    ) -> impl Future<Output = Answer> + Send {
        D::run(conn, sql)
    }
}
