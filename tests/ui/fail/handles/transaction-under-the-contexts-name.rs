//! A pool that bears the name that the context had.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres};

struct AppState {
    db: PgPool,
}

#[fenced_job(lease = "ui:transaction-under-the-contexts-name")]
async fn job(db: &FenceCtx<Postgres>, state: &AppState) -> anyhow::Result<()> {
    let AppState { db } = state;
    let mut tx = db.begin().await?;
    sqlx::query("UPDATE runs SET status = 'done'").execute(&mut *tx).await?;
    Ok(tx.commit().await?)
}

fn main() {}

// Correction:
//-     let AppState { db } = state;
//-     let mut tx = db.begin().await?;
//-     sqlx::query("UPDATE runs SET status = 'done'").execute(&mut *tx).await?;
//+     let mut tx = db.begin().await?;
//+     sqlx::query("UPDATE runs SET status = 'done'").execute(tx.executor()).await?;
