//! A transaction of the pool in the state of the service.

use std::sync::{Arc, LazyLock};

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres};

static POOL: LazyLock<PgPool> =
    LazyLock::new(|| PgPool::connect_lazy("postgres://localhost").expect("a URL"));

struct AppState {
    pool: Arc<PgPool>,
}

#[fenced_job(lease = "ui:transaction-of-a-field")]
async fn job(ctx: &FenceCtx<Postgres>, state: &AppState) -> anyhow::Result<()> {
    let mut tx = state.pool.begin().await?;
    sqlx::query("UPDATE runs SET status = 'done'").execute(&mut *tx).await?;
    tx.commit().await?;
    Ok(())
}

#[fenced_job(lease = "ui:transaction-of-a-static")]
async fn another(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    let tx = POOL.begin().await?;
    Ok(tx.commit().await?)
}

fn main() {}

// Correction:
//-     let mut tx = state.pool.begin().await?;
//-     sqlx::query("UPDATE runs SET status = 'done'").execute(&mut *tx).await?;
//+     let mut tx = ctx.begin().await?;
//+     sqlx::query("UPDATE runs SET status = 'done'").execute(tx.executor()).await?;

//- let tx = POOL.begin().await?;
//+ let tx = ctx.begin().await?;
