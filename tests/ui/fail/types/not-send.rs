//! What is held across an await must be `Send`: the message names both.

use std::rc::Rc;

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:not-send")]
async fn job(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    let shared = Rc::new(1);
    ctx.check().await?;
    drop(shared);
    Ok(())
}

fn main() {}

// Correction:
//- use std::rc::Rc;
//+ use std::sync::Arc;

//- let shared = Rc::new(1);
//+ let shared = Arc::new(1);
