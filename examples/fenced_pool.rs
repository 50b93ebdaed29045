//! An existing sync job is fenced without a change to its repository or its helper.
//!
//! Run it with `cargo run --example fenced_pool --features servers`. It starts PostgreSQL in
//! Docker, or creates a temporary database on the server of `FENCE_TEST_POSTGRES_URL`.

use std::{sync::Arc, time::Duration};

use fence_runtime::{Fence, FenceCtx, fenced_job};
use fence_tests::servers::{TestDb, postgres};
use futures_util::future::BoxFuture;
use sqlx::{PgPool, Postgres};
use tokio::sync::oneshot;

// The service's existing code, which knows nothing of fence.

const TABLE: &str = "CREATE TABLE prices (product bigint PRIMARY KEY, cents bigint NOT NULL)";

trait Prices: Send + Sync {
    fn save(&self, product: i64, cents: i64) -> BoxFuture<'_, sqlx::Result<()>>;
}

struct PgPrices {
    pool: PgPool,
}

impl Prices for PgPrices {
    fn save(&self, product: i64, cents: i64) -> BoxFuture<'_, sqlx::Result<()>> {
        let save = "INSERT INTO prices VALUES ($1, $2)
                    ON CONFLICT (product) DO UPDATE SET cents = excluded.cents";
        let save = sqlx::query(save).bind(product).bind(cents);
        Box::pin(async move { save.execute(&self.pool).await.map(drop) })
    }
}

/// This may be cut off anywhere, and run again, because it only overwrites the price.
async fn import_prices(prices: Arc<dyn Prices>, supplier: Supplier) {
    let cents = supplier.price().await;
    if prices.save(7, cents).await.is_err() {
        println!("the price of {cents} cents is rejected");
    }
}

// The job, which is the only new code.

#[fenced_job(lease = "prices:import", fenced_pool = true, on_lost = "signal")]
async fn import(ctx: &FenceCtx<Postgres>, supplier: Supplier) -> anyhow::Result<()> {
    let prices = Arc::new(PgPrices { pool: ctx.fenced_pool().await? });
    import_prices(prices, supplier).await;
    Ok(())
}

/// Stands for another company's API, whose response can be late.
struct Supplier {
    cents: i64,
    stall: Option<Stall>,
}

struct Stall {
    has_begun: oneshot::Sender<()>,
    is_over: oneshot::Receiver<()>,
}

impl Supplier {
    async fn price(self) -> i64 {
        if let Some(stall) = self.stall {
            let _ = stall.has_begun.send(());
            let _ = stall.is_over.await;
        }
        self.cents
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let database = postgres().await;
    let pool = PgPool::connect(database.url()).await?;
    sqlx::query(TABLE).execute(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;

    let (has_begun, stalled) = oneshot::channel();
    let (resume, is_over) = oneshot::channel();
    let stall = Some(Stall { has_begun, is_over });
    let stale = fence.start(import(Supplier { cents: 100, stall })).await?;
    stalled.await?;
    println!("A stalls with the price of 100 cents, and loses its lease");
    fence.admin().revoke(stale.lease_name(), Duration::from_secs(5), "a simulated freeze").await?;

    fence.run(import(Supplier { cents: 120, stall: None })).await?;
    println!("B takes over, and saves the new price of 120 cents");
    drop(resume);
    println!("A's run counts as lost: {}", stale.await.is_err_and(|error| error.is_lost()));

    let cents: i64 = sqlx::query_scalar("SELECT cents FROM prices").fetch_one(&pool).await?;
    println!("the price in the database: {cents}");
    fence.shutdown(Duration::from_secs(5)).await;
    Ok(())
}

#[cfg(test)]
#[tokio::test]
async fn postgres_the_import_is_fenced_and_survives_a_cut() -> anyhow::Result<()> {
    use fence_runtime::testing::{assert_fenced, explore};

    let database = postgres().await;
    let pool = PgPool::connect(database.url()).await?;
    sqlx::query(TABLE).execute(&pool).await?;
    let fence = Fence::builder(pool.clone()).migrate().build().await?;
    let setup = async || Ok(sqlx::query("DELETE FROM prices").execute(&pool).await.map(drop)?);
    let job = || import(Supplier { cents: 120, stall: None });
    assert_fenced(&fence, setup, job).await;

    let check = async || {
        let cents: i64 = sqlx::query_scalar("SELECT cents FROM prices").fetch_one(&pool).await?;
        assert_eq!(cents, 120);
        Ok(())
    };
    explore(&fence, setup, job, check).await?;
    Ok(())
}
