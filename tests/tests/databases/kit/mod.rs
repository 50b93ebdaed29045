//! The test kit, `fence_runtime::testing`.

mod explorer;
#[cfg(feature = "servers")]
mod fenced_pool;
mod method;
mod occurrence;
mod sqlx_test;

use fence_runtime::{
    Error, Fence, FenceCtx,
    testing::{self, Failure, Report},
};
use fence_tests::{
    app::on,
    jobs::{Job, job},
    owner::Named,
    servers::TestDb,
};
use sqlx::Pool;

/// Needs quoting in SQL.
const LEASE: &str = "kit:it's \\ ü";
const INSERT: &str = "INSERT INTO entries VALUES (1)";
const COUNT: &str = "SELECT count(*) FROM entries";

type Ctx<D> = FenceCtx<<D as TestDb>::Db, Named>;
type TestJob<D> = Job<'static, <D as TestDb>::Db, (), Error>;

/// A service whose jobs must insert exactly one entry.
struct App<D: TestDb> {
    fence: Fence<D::Db>,
    pool: Pool<D::Db>,
}

impl<D: TestDb> App<D> {
    async fn new(fence: Fence<D::Db>) -> Self {
        let pool = fence.unfenced("the test's own SQL");
        sql::<D>(&pool, "CREATE TABLE IF NOT EXISTS entries (n integer)").await;
        Self { fence, pool }
    }

    async fn entries(&self) -> i64 {
        sql::<D>(&self.pool, COUNT).await.int()
    }

    async fn explore(&self, job: &dyn Fn() -> TestJob<D>) -> Result<Report, Failure> {
        let setup = async || {
            sql::<D>(&self.pool, "DELETE FROM entries").await;
            Ok(())
        };
        let check = async || match self.entries().await {
            1 => Ok(()),
            n => Err(format!("{n} entries").into()),
        };
        testing::explore(&self.fence, setup, job, check).await
    }

    #[track_caller]
    fn fails(&self, job: &dyn Fn() -> TestJob<D>, with: &str) -> impl Future<Output = ()> {
        let caller = std::panic::Location::caller();
        async move {
            let result = format!("{:?}", self.explore(job).await);
            assert!(result.starts_with("Err") && result.contains(with), "{caller}: {result}");
        }
    }
}

async fn sql<D: TestDb>(pool: &Pool<D::Db>, sql: &str) -> fence_tests::stepper::Done {
    D::run(&mut pool.acquire().await.unwrap(), sql).await.unwrap()
}

/// Drops its read without closing it.
async fn is_empty<D: TestDb>(ctx: &Ctx<D>) -> Result<bool, Error> {
    Ok(on::<D>(ctx.read().await?.executor(), COUNT).await.unwrap().int() == 0)
}

async fn insert<D: TestDb>(ctx: &Ctx<D>) -> Result<(), Error> {
    ctx.execute(sqlx::query(INSERT)).await.map(drop)
}

async fn insert_if_empty<D: TestDb>(ctx: &Ctx<D>) -> Result<(), Error> {
    if is_empty::<D>(ctx).await? { insert::<D>(ctx).await } else { Ok(()) }
}

/// Correct with `once` or `every`.
fn completes<D: TestDb>() -> TestJob<D> {
    job(LEASE, |ctx: &Ctx<D>| {
        Box::pin(ctx.complete(async |tx| tx.terminal(sqlx::query(INSERT)).await.map(drop)))
    })
}
