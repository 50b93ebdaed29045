//! A job that outlives its caller cannot borrow the service.

use std::sync::Arc;

use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
use sqlx::Sqlite;

struct Billing;

impl Billing {
    #[fenced_job(lease = "ui:types")]
    async fn job(&self, _: &FenceCtx<Sqlite>) -> Result<(), Error> {
        Ok(())
    }
}

async fn handler(fence: Fence<Sqlite>, billing: Arc<Billing>) {
    _ = fence.start(billing.job()).await;
}

fn main() {}

// Correction:
//- &self, _: &FenceCtx<Sqlite>
//+ self: Arc<Self>, _: &FenceCtx<Sqlite>
