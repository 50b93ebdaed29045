//! In a terminal write.

use fence_runtime::{FencedTx, Written, terminal_write};
use sqlx::Sqlite;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite>, run: i64) -> sqlx::Result<Written> {
    sqlx::query("DELETE FROM parts WHERE run_id = ?").bind(run).execute(&mut *tx).await?;
    Ok(tx.terminal(sqlx::query("DELETE FROM runs WHERE id = ?").bind(run)).await?)
}

fn main() {}

// Correction:
//- sqlx::query("DELETE FROM parts WHERE run_id = ?").bind(run).execute(&mut *tx).await?;
//+ sqlx::query("DELETE FROM parts WHERE run_id = ?").bind(run).execute(tx.executor()).await?;
