//! A step commits only what goes through its transaction.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{Sqlite, SqlitePool, query};

struct State(SqlitePool);

#[fenced_job(lease = "ui:handles", once = "pay")]
async fn job(ctx: &FenceCtx<Sqlite>, state: &State) -> Result<(), Error> {
    ctx.step("debit", async |tx| {
        query("SELECT 1").fetch_one(&state.0).await?;
        query("DELETE FROM holds").execute(tx.executor()).await?;
        query("DELETE FROM credits").execute(&state.0).await?;
        Ok(())
    })
    .await
}

fn main() {}

// Correction:
//- query("DELETE FROM credits").execute(&state.0).await?;
//+ query("DELETE FROM credits").execute(tx.executor()).await?;
