//! A terminal write that writes through a pool as well.

use fence_runtime::{FencedTx, Written, terminal_write};
use sqlx::{PgPool, Postgres};

struct AppState {
    pool: PgPool,
}

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Postgres>, state: &AppState) -> anyhow::Result<Written> {
    sqlx::query("DELETE FROM lines").execute(&state.pool).await?;
    Ok(tx.terminal(sqlx::query("UPDATE runs SET status = 'done'")).await?)
}

fn main() {}

// Correction:
//- sqlx::query("DELETE FROM lines").execute(&state.pool).await?;
//+ sqlx::query("DELETE FROM lines").execute(tx.executor()).await?;
