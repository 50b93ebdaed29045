// From `fence-runtime/docs/production.md`.

use std::time::Duration;

use fence_runtime::{Fence, Protect};
use sqlx::{PgPool, Postgres};

/// Run your own migrations first: `closings` must exist.
async fn build_fence(pool: PgPool) -> Result<Fence<Postgres>, fence_runtime::Error> {
    Fence::builder(pool)
        .protect(Protect::table("closings").lease("ledger:closing"))
        .history(Duration::from_secs(90 * 24 * 3600))
        .migrate()
        .build()
        .await
}
