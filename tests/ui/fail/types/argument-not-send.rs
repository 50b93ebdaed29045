//! So must its arguments be.

use std::rc::Rc;

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:argument-not-send")]
async fn job(ctx: &FenceCtx<Sqlite>, shared: Rc<u8>) -> Result<(), Error> {
    drop(shared);
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- use std::rc::Rc;
//+ use std::sync::Arc;

//- shared: Rc<u8>
//+ shared: Arc<u8>
