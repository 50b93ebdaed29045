//! The pool went into the fence; what is lent is said aloud.

use fence_runtime::Fence;
use sqlx::Sqlite;

async fn handler(fence: &Fence<Sqlite>) -> sqlx::Result<()> {
    sqlx::query("DELETE FROM sessions").execute(&fence.pool()).await?;
    Ok(())
}

fn main() {}

// Correction:
//- sqlx::query("DELETE FROM sessions").execute(&fence.pool()).await?;
//+ sqlx::query("DELETE FROM sessions").execute(&fence.unfenced("http handler")).await?;
