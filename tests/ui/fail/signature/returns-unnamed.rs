//! A type without a name.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:signature")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<impl Iterator<Item = u8>, Error> {
    let _ = ctx;
    Ok([1].into_iter())
}

fn main() {}

// Correction:
//- -> Result<impl Iterator<Item = u8>, Error>
//+ -> Result<Box<dyn Iterator<Item = u8> + Send>, Error>

//- Ok([1].into_iter())
//+ Ok(Box::new([1].into_iter()))
