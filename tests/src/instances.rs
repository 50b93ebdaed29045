//! Compiles what is generic over the tests' jobs once, as `fence_runtime::instances` does for the
//! rest.

use fence_runtime::{Backend, Error, Fence, FenceCtx};
use futures_util::future::LocalBoxFuture;
use sqlx::{MySql, Postgres, Sqlite};

use crate::{
    jobs::{half_done, job, token_of},
    owner::Named,
};

/// Never called.
pub fn all(
    fences: (Fence<Postgres>, Fence<MySql>, Fence<Sqlite>),
) -> [LocalBoxFuture<'static, ()>; 3] {
    [Box::pin(of(fences.0)), Box::pin(of(fences.1)), Box::pin(of(fences.2))]
}

async fn of<DB: Backend>(fence: Fence<DB>) {
    _ = fence.run(token_of("")).await;
    _ = fence.run(half_done("")).await;
    _ = fence.run(job("", |ctx| Box::pin(transactions(ctx)))).await;
    fence.scheduler().job(|| half_done("")).run().await;
}

async fn transactions<DB: Backend>(ctx: &FenceCtx<DB, Named>) -> Result<(), Error> {
    ctx.read().await?.close().await?;
    ctx.progress("").await?;
    ctx.begin().await?.rollback().await;
    let mut tx = ctx.begin().await?;
    tx.terminal(sqlx::query("")).await?;
    tx.commit().await
}
