//! `assert_fenced` and `explore` for a job with `fenced_pool = true`. `tests/drivers` has the ports
//! to other drivers' pools.

mod bypasses;
mod cuts;
mod database;
mod killed;
mod loops;
mod repetition;
mod sound;

use std::{panic::AssertUnwindSafe, time::Duration};

use anyhow::Result;
use fence_runtime::{Fence, testing::assert_fenced};
use fence_tests::{
    conformance,
    jobs::{Body, Job},
    pool_owner::through,
    process::{database_of_this_process, process},
    servers::{InnoDb, PostgresDb},
};
use futures_util::FutureExt;
use sqlx::pool::PoolOptions;

use super::*;

/// Needs quoting in SQL.
const LEASE: &str = "sync:it's \\ $$ ü";
const AUDIT: &str = "INSERT INTO audit VALUES (1)";

type TestJob<D> = Job<'static, <D as TestDb>::Db, (), anyhow::Error>;
/// A job's body, which gets the service's own pool.
type Port<D> = for<'c> fn(&'c Ctx<D>, Pool<<D as TestDb>::Db>) -> Body<'c, (), anyhow::Error>;

struct App<'d, D: TestDb> {
    db: &'d D,
    fence: Fence<D::Db>,
}

impl<'d, D: TestDb> App<'d, D> {
    async fn new(db: &'d D) -> Self {
        db.sql(ENTRIES).await;
        db.sql("CREATE TABLE audit (n integer)").await;
        Self { db, fence: db.fence().await }
    }

    fn job(&self, port: Port<D>) -> TestJob<D> {
        let service = self.db.pool().clone();
        job(LEASE, move |ctx| port(ctx, service)).fenced_pool()
    }

    /// Returns the failure, after a check that the test has left nothing behind.
    async fn test(&self, port: Port<D>) -> Option<String> {
        let before = objects(self.db).await;
        let setup = async || {
            self.db.sql("DELETE FROM entries").await;
            Ok(())
        };
        let failure = failure_of(assert_fenced(&self.fence, setup, || self.job(port))).await;
        assert_eq!(objects(self.db).await, before, "{failure:?}");
        failure
    }

    async fn passes(&self, port: Port<D>) {
        assert_eq!(self.test(port).await, None);
    }

    /// The port's unfenced write must go to the table `audit`.
    async fn fails(&self, port: Port<D>) -> String {
        let failure = self.test(port).await.expect("the test has passed");
        let names_audit = failure.contains(".audit\" with \"INSERT");
        assert!(names_audit && !failure.contains(".entries\""), "{failure}");
        failure
    }
}

async fn failure_of(assertion: impl IntoFuture<Output = ()>) -> Option<String> {
    let panic = AssertUnwindSafe(assertion.into_future()).catch_unwind().await.err()?;
    let message = panic.downcast_ref::<&str>().map(|it| it.to_string());
    message.or_else(|| panic.downcast_ref::<String>().cloned())
}

/// The names of the database's tables, triggers and routines.
async fn objects<D: TestDb>(db: &D) -> Vec<Vec<Option<String>>> {
    let list = if D::NAME == "postgres" {
        "SELECT relname::text FROM pg_class WHERE oid >= 16384
         UNION ALL SELECT tgname || tgenabled::text FROM pg_trigger
         UNION ALL SELECT proname FROM pg_proc WHERE oid >= 16384 ORDER BY 1"
    } else {
        "SELECT HEX(TABLE_NAME) FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE()
         UNION ALL SELECT HEX(CONCAT(TRIGGER_NAME, ACTION_ORDER)) FROM information_schema.TRIGGERS
            WHERE EVENT_OBJECT_SCHEMA = DATABASE() ORDER BY 1"
    };
    db.sql(list).await.values
}

fn writes_through_the_pool<D: TestDb>(ctx: &Ctx<D>, _: Pool<D::Db>) -> Body<'_, (), anyhow::Error> {
    Box::pin(async { Ok(through::<D>(&ctx.fenced_pool().await?, INSERT).await.map(drop)?) })
}

fn forgets_a_repository<D: TestDb>(
    ctx: &Ctx<D>,
    service: Pool<D::Db>,
) -> Body<'_, (), anyhow::Error> {
    Box::pin(async move {
        writes_through_the_pool::<D>(ctx, service.clone()).await?;
        Ok(through::<D>(&service, AUDIT).await.map(drop)?)
    })
}

/// The options of a pool that attaches each session.
fn attaching<D: TestDb>(ctx: &Ctx<D>) -> Result<PoolOptions<D::Db>> {
    let attach = ctx.attach_sql()?;
    Ok(PoolOptions::new().after_connect(move |conn, _| {
        let attach = attach.clone();
        Box::pin(async move {
            let attached = D::run(conn, &attach).await;
            attached.map(drop).map_err(|error| sqlx::Error::Protocol(error.message))
        })
    }))
}

fn connect<D: TestDb>(options: PoolOptions<D::Db>, like: &Pool<D::Db>) -> Pool<D::Db> {
    options.connect_lazy_with((*like.connect_options()).clone())
}
