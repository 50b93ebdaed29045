//! Whoever receives it may be anywhere.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;
use tokio::sync::mpsc::UnboundedSender;

type To = UnboundedSender<&'static FenceCtx<Sqlite>>;

#[fenced_job(lease = "ui:context-through-a-channel")]
async fn job(ctx: &FenceCtx<Sqlite>, to: To) -> Result<(), Error> {
    let _ = to.send(ctx);
    Ok(())
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FenceCtx, fenced_job};
//+ use fence_runtime::{Error, FenceCtx, FenceToken, fenced_job};

//- type To = UnboundedSender<&'static FenceCtx<Sqlite>>;
//+ type To = UnboundedSender<FenceToken>;

//- let _ = to.send(ctx);
//+ let _ = to.send(ctx.fence_token());
