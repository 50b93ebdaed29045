//! A name is written where it is used: then it can be checked.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

const NAME: &str = "ui:constant";

#[fenced_job(lease = NAME)]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- const NAME: &str = "ui:constant";
//-
//- #[fenced_job(lease = NAME)]
//+ #[fenced_job(lease = "ui:constant")]
