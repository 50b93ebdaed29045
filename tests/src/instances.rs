//! Compiles fence's generic code once for each database. An unoptimized build shares what a library
//! has instantiated, so the test binaries do not each compile it again.

use std::time::Duration;

use fence_runtime::{
    Admin, Backend, Error, Fence, FenceCtx, LeaseName,
    admin::{HistoryQuery, Selector, StatusQuery, UnfinishedQuery},
};
use futures_util::future::LocalBoxFuture;
use sqlx::{MySql, Pool, Postgres, Sqlite, migrate::Migrate};

use crate::{
    jobs::{half_done, job, token_of},
    owner::Named,
};

/// Never called.
pub fn all(
    pools: (Pool<Postgres>, Pool<MySql>, Pool<Sqlite>),
) -> [LocalBoxFuture<'static, Result<(), Error>>; 3] {
    [Box::pin(of(pools.0)), Box::pin(of(pools.1)), Box::pin(of(pools.2))]
}

async fn of<DB: Backend<Connection: Migrate>>(pool: Pool<DB>) -> Result<(), Error> {
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let (lease, all, time) = (LeaseName::new("")?, Selector::all(), Duration::ZERO);
    _ = fence.run(token_of("")).await;
    _ = fence.run(half_done("")).await;
    _ = fence.run(job("", |ctx| Box::pin(transactions(ctx)))).await;
    fence.scheduler().job(|| half_done("")).run().await;
    fence.revoke(&lease, time).await?;
    fence.pause(&lease, "").await?;
    fence.inspect(&lease).await?;
    fence.prune().await?;
    fence.shutdown(time).await;

    let admin = Admin::builder(pool).build().await?;
    admin.lease(&lease).await?;
    admin.status(&StatusQuery::new()).await?;
    admin.history(&HistoryQuery::new()).await?;
    admin.unfinished(&UnfinishedQuery::new()).await?;
    admin.jobs(&all).await?;
    admin.trigger(&lease, None, "").await?;
    admin.rerun(&lease, None, "", "").await?;
    admin.dismiss(&lease, None, None, "").await?;
    admin.retire(&lease, None, "").await.map(drop)
}

async fn transactions<DB: Backend>(ctx: &FenceCtx<DB, Named>) -> Result<(), Error> {
    ctx.read().await?.close().await?;
    ctx.progress("").await?;
    ctx.begin().await?.rollback().await;
    let mut tx = ctx.begin().await?;
    tx.terminal(sqlx::query("")).await?;
    tx.commit().await
}
