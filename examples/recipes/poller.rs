// A loop that always runs on one replica. `Indexer` is your struct, with a feed's client and
// `fence.read_only_pool()`.

use std::{sync::Arc, time::Duration};

use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::Postgres;
use tokio::time::timeout;

impl Indexer {
    #[fenced_job(lease = "feed:indexer", backoff = "1s..5s")]
    async fn follow(self: Arc<Self>, ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
        // Another replica may have advanced the cursor since the last run.
        let mut cursor = load_cursor(&self.pool).await?;
        while !ctx.is_stopping() {
            // A loop that hangs would keep its lease.
            let page = timeout(Duration::from_secs(10), self.feed.after(cursor)).await??;
            if page.cursor == cursor {
                let _ = timeout(Duration::from_secs(1), ctx.stopping()).await;
                continue;
            }
            ctx.transaction(async |tx| {
                insert_events(tx.connection(), &page.events).await?;
                save_cursor(tx.connection(), page.cursor).await
            })
            .await?;
            cursor = page.cursor;
        }
        Ok(())
    }
}

fn start_indexer(fence: &Fence<Postgres>, indexer: Arc<Indexer>) {
    fence.scheduler().continuous(move || indexer.clone().follow()).spawn();
}
