//! A placeholder names a field that `self` has.

use fence_runtime::{Error, FenceCtx, fenced_job};

struct Billing {
    region: String,
}

impl Billing {
    #[fenced_job(lease = "billing:{self.zone}")]
    async fn job(&self, _: &FenceCtx<sqlx::Sqlite>) -> Result<(), Error> {
        Ok(())
    }
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "billing:{self.zone}")]
//+ #[fenced_job(lease = "billing:{self.region}")]
