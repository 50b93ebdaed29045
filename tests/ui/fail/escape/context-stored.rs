//! An argument lives longer than the run.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

struct Kept<'a>(Vec<&'a FenceCtx<Sqlite>>);

#[fenced_job(lease = "ui:context-stored")]
async fn job<'a>(ctx: &FenceCtx<Sqlite>, kept: &mut Kept<'a>, name: &'a str) -> Result<(), Error> {
    let _ = (ctx, name);
    kept.0.push(ctx);
    Ok(())
}

fn main() {}

// Correction:
//- struct Kept<'a>(Vec<&'a FenceCtx<Sqlite>>);
//+ struct Kept<'a>(Vec<&'a str>);

//- kept.0.push(ctx);
//+ kept.0.push(name);
