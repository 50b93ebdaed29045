//! A fence runs the jobs of its database.

use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
use sqlx::{Postgres, Sqlite};

#[fenced_job(lease = "ui:another-database")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

async fn caller(fence: &Fence<Postgres>) {
    let _ = fence.run(job()).await;
}

fn main() {}

// Correction:
//- use sqlx::{Postgres, Sqlite};
//+ use sqlx::Sqlite;

//- fence: &Fence<Postgres>
//+ fence: &Fence<Sqlite>
