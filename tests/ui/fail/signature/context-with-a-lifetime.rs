//! The compiler itself advises it to who wants to take a transaction out.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:signature")]
async fn job<'a>(ctx: &'a FenceCtx<Sqlite>, out: &mut Vec<&'a str>) -> Result<(), Error> {
    let _ = (ctx, out);
    Ok(())
}

fn main() {}

// Correction:
//- ctx: &'a FenceCtx<Sqlite>
//+ ctx: &FenceCtx<Sqlite>
