//! `Self` would be another type in there.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

struct Runs;

impl Runs {
    #[fenced_job(lease = "ui:signature")]
    async fn job<T: Into<Self> + Send>(ctx: &FenceCtx<Sqlite>, runs: T) -> Result<(), Error> {
        let _ = runs.into();
        ctx.check().await.map(drop)
    }
}

fn main() {}

// Correction:
//- async fn job<T: Into<Self> + Send>(ctx: &FenceCtx<Sqlite>, runs: T)
//+ async fn job<T: Into<Runs> + Send>(ctx: &FenceCtx<Sqlite>, runs: T)
