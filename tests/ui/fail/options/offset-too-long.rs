//! An offset moves the begin of the periods, and moves it by less than one period.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", every = "1d", offset = "27h")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", every = "1d", offset = "27h")]
//+ #[fenced_job(lease = "ui:options", every = "1d", offset = "3h")]
