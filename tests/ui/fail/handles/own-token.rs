//! fence cannot see that the service's token has fired.

use std::sync::Arc;

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;
use tokio_util::sync::CancellationToken as Stop;

#[fenced_job(lease = "ui:handles", every = "6h")]
async fn mailing(_: &FenceCtx<Sqlite>, stop: Stop) -> Result<(), Error> {
    stop.cancelled().await;
    Ok(())
}

struct Mailer;

impl Mailer {
    #[fenced_job(lease = "ui:handles", once = "welcome")]
    async fn welcome(&self, _: &FenceCtx<Sqlite>, _stop: &Option<Arc<Stop>>) -> Result<(), Error> {
        Ok(())
    }
}

/// Without a work key, nothing is recorded as done.
#[fenced_job(lease = "ui:handles")]
async fn relay(_: &FenceCtx<Sqlite>, _stop: Stop) -> Result<(), Error> {
    Ok(())
}

fn main() {}

// Correction:
//- async fn mailing(_: &FenceCtx<Sqlite>, stop: Stop) -> Result<(), Error> {
//+ async fn mailing(ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
//+     let stop = ctx.cancellation_token();

//- #[fenced_job(lease = "ui:handles", once = "welcome")]
//+ #[fenced_job(lease = "ui:handles", once = "welcome")]
//+ #[allow(deprecated)]
