// From `fence-runtime/docs/service.md`.

use anyhow::Result;
use sqlx::{PgPool, query};

struct Products {
    pool: PgPool,
}

impl Products {
    async fn set_stock(&self, sku: &str, stock: i64) -> sqlx::Result<()> {
        let set = query("UPDATE products SET stock = $2 WHERE sku = $1");
        set.bind(sku).bind(stock).execute(&self.pool).await.map(drop)
    }
}

async fn sync_stock(products: &Products, warehouse: &Warehouse) -> Result<()> {
    for (sku, stock) in warehouse.stock().await? {
        products.set_stock(&sku, stock).await?;
    }
    Ok(())
}

use std::time::Duration;

use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::Postgres;

#[fenced_job(lease = "stock:sync", every = interval, fenced_pool = true, max_runtime = "1h")]
async fn sync(ctx: &FenceCtx<Postgres>, warehouse: Warehouse, interval: Duration) -> Result<()> {
    let products = Products { pool: ctx.fenced_pool().await? };
    sync_stock(&products, &warehouse).await
}

/// Every replica runs this, with the same configuration.
async fn serve(pool: PgPool, warehouse: Warehouse, config: Config) -> Result<()> {
    let fence = Fence::builder(pool).migrate().build().await?;
    fence.scheduler().job(move || sync(warehouse.clone(), config.sync_interval)).spawn();

    serve_requests().await?; // your server, until SIGTERM or Ctrl-C
    fence.shutdown(Duration::from_secs(20)).await;
    Ok(())
}

async fn the_sync_is_fenced(database_url: &str) {
    let pool = PgPool::connect(database_url).await.unwrap();
    let fence = Fence::builder(pool.clone()).migrate().build().await.unwrap();
    // Give the job several rows for each of its writes, so that it also reuses a connection.
    let setup = async || {
        query("DELETE FROM products").execute(&pool).await?;
        let insert = "INSERT INTO products (sku, stock) VALUES ('a', 0), ('b', 0), ('c', 0)";
        query(insert).execute(&pool).await?;
        Ok(())
    };
    let job = || sync(Warehouse::with_stock(["a", "b", "c"], 7), Duration::from_secs(60));
    fence_runtime::testing::assert_fenced(&fence, setup, job).await;

    let check = async || {
        let stale = query("SELECT sku FROM products WHERE stock <> 7").fetch_all(&pool).await?;
        assert!(stale.is_empty());
        Ok(())
    };
    fence_runtime::testing::explore(&fence, setup, job, check).await.unwrap();
}

use sqlx::{PgExecutor, query_scalar};

/// Locks the orders against handlers, until the transaction ends.
async fn expired_orders(db: impl PgExecutor<'_>) -> sqlx::Result<Vec<i64>> {
    let expired = "SELECT id FROM orders WHERE status = 'open' AND expires_at < now()
                   ORDER BY expires_at LIMIT 500 FOR UPDATE";
    query_scalar(expired).fetch_all(db).await
}

async fn cancel_orders(db: impl PgExecutor<'_>, ids: &[i64]) -> sqlx::Result<u64> {
    let cancel = "UPDATE orders SET status = 'cancelled' WHERE id = ANY($1) AND status = 'open'";
    Ok(query(cancel).bind(ids).execute(db).await?.rows_affected())
}

#[fenced_job(lease = "orders:expiry", every = "5m")]
async fn expire_orders(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
    while !ctx.is_stopping() {
        let batch = ctx.transaction(async |tx| {
            let ids = expired_orders(tx.executor()).await?;
            cancel_orders(tx.executor(), &ids).await
        });
        if batch.await? == 0 {
            return Ok(());
        }
    }
    Ok(()) // after a stop, the next run continues this work
}

#[derive(Clone)]
struct Ledger {
    pool: PgPool,
}

impl Ledger {
    async fn count(&self, since: i64, until: i64) -> sqlx::Result<i64> {
        let count = "SELECT count(*) FROM entries
                     WHERE booked_at >= to_timestamp($1) AND booked_at < to_timestamp($2)";
        query_scalar(count).bind(since).bind(until).fetch_one(&self.pool).await
    }
}

#[fenced_job(lease = "ledger:closing", every = "1d", delay = "5m", required = true)]
async fn close_books(ctx: &FenceCtx<Postgres>, ledger: Ledger) -> anyhow::Result<()> {
    let period = ctx.period()?.unix_seconds();
    let entries = ledger.count(period.start, period.end).await?;
    let close = "INSERT INTO closings VALUES (to_timestamp($1), to_timestamp($2), $3)
                 ON CONFLICT (since) DO UPDATE SET entries = excluded.entries";
    let close = query(close).bind(period.start).bind(period.end).bind(entries);
    ctx.complete(async |tx| tx.terminal(close).await).await?;
    Ok(())
}

fn start_closing(fence: &Fence<Postgres>) -> anyhow::Result<()> {
    let ledger = Ledger { pool: fence.read_only_pool()? };
    fence.scheduler().job(move || close_books(ledger.clone())).spawn();
    Ok(())
}

use std::sync::Arc;

use tokio::time::timeout;

impl Indexer {
    #[fenced_job(lease = "feed:indexer", backoff = "1s..5s")]
    async fn follow(self: Arc<Self>, ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
        let mut cursor = load_cursor(&self.pool).await?;
        while !ctx.is_stopping() {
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
