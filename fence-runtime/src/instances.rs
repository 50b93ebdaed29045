//! Compiles the generic code once for each database. An unoptimized build shares what a library has
//! instantiated, so the workspace's tests, examples and command do not each compile it again.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use sqlx::{MySql, Pool, Postgres, Sqlite, migrate::Migrate};

use crate::{
    admin::{Admin, HistoryQuery, Selector, StatusQuery, UnfinishedQuery},
    backend::Backend,
    error::Error,
    fence::Fence,
    job::{BoxJob, context::FenceCtx},
    model::lease::LeaseName,
};

type Instances = LocalBoxFuture<'static, Result<(), Error>>;
type Inputs<DB> = (Pool<DB>, FenceCtx<DB>, fn() -> BoxJob<'static, DB, (), Error>);

/// Never called.
pub fn all(a: Inputs<Postgres>, b: Inputs<MySql>, c: Inputs<Sqlite>) -> [Instances; 3] {
    [Box::pin(of(a)), Box::pin(of(b)), Box::pin(of(c))]
}

async fn of<DB: Backend<Connection: Migrate>>((pool, ctx, job): Inputs<DB>) -> Result<(), Error> {
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let (lease, time) = (LeaseName::new("")?, Duration::ZERO);
    _ = fence.run(job()).await;
    fence.scheduler().job(job).run().await;
    fence.revoke(&lease, time).await?;
    fence.pause(&lease, "").await?;
    fence.inspect(&lease).await?;
    fence.prune().await?;
    fence.shutdown(time).await;
    transactions(&ctx).await?;
    administer(&Admin::builder(pool).build().await?, &lease).await
}

async fn transactions<DB: Backend>(ctx: &FenceCtx<DB>) -> Result<(), Error> {
    ctx.read().await?.close().await?;
    ctx.progress("").await?;
    ctx.begin().await?.rollback().await;
    ctx.step("", async |_| Ok::<_, Error>(())).await?;
    ctx.complete(async |tx| tx.terminal(sqlx::query("")).await.map(drop)).await
}

async fn administer<DB: Backend>(admin: &Admin<DB>, lease: &LeaseName) -> Result<(), Error> {
    drop(crate::dashboard::Dashboard::new(admin.clone()));
    admin.lease(lease).await?;
    admin.status(&StatusQuery::new()).await?;
    admin.history(&HistoryQuery::new()).await?;
    admin.unfinished(&UnfinishedQuery::new()).await?;
    admin.jobs(&Selector::all()).await?;
    admin.trigger(lease, None, "").await?;
    admin.rerun(lease, None, "", "").await?;
    admin.dismiss(lease, None, None, "").await?;
    admin.retire(lease, None, "").await.map(drop)
}
