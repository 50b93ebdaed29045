//! A transaction is not its connection: that could be taken out.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{Connection, Sqlite, SqliteConnection};

#[fenced_job(lease = "ui:transaction-as-connection")]
async fn job(ctx: &FenceCtx<Sqlite>) -> sqlx::Result<()> {
    let mut tx = ctx.begin().await?;
    let connection: &mut SqliteConnection = &mut tx;
    connection.ping().await?;
    Ok(tx.commit().await?)
}

fn main() {}

// Correction:
//- let connection: &mut SqliteConnection = &mut tx;
//+ let connection: &mut SqliteConnection = tx.connection();
