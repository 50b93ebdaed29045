//! A write through the fenced pool is not part of the transaction whose closure contains it.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{Executor, Postgres, query};

#[fenced_job(lease = "ui:handles", once = "import", fenced_pool = true)]
async fn import(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    let pool = ctx.fenced_pool().await?;
    query("DELETE FROM drafts").execute(&pool).await?;
    ctx.transaction(async |_| {
        query("SELECT 1").fetch_one(&pool).await?;
        #[allow(deprecated)]
        query("INSERT INTO attempts DEFAULT VALUES").execute(&pool).await?;
        pool.execute("DELETE FROM issues").await?;
        anyhow::Ok(())
    })
    .await?;
    ctx.complete(async |_| {
        query("INSERT INTO invoices DEFAULT VALUES").execute(&pool).await?;
        Ok(())
    })
    .await
}

fn main() {}

// Correction:
//- use fence_runtime::{FenceCtx, fenced_job};
//+ #![deny(deprecated)]
//+
//+ use fence_runtime::{FenceCtx, fenced_job};

//- ctx.transaction(async |_| {
//+ ctx.transaction(async |tx| {

//- pool.execute("DELETE FROM issues").await?;
//+ tx.executor().execute("DELETE FROM issues").await?;

//-     ctx.complete(async |_| {
//-         query("INSERT INTO invoices DEFAULT VALUES").execute(&pool).await?;
//+     ctx.complete(async |tx| {
//+         query("INSERT INTO invoices DEFAULT VALUES").execute(tx.executor()).await?;
