// From `service.md` of release 0.9.0.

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

use sqlx::{Executor, postgres::PgPoolOptions};

#[fenced_job(lease = "stock:sync", every = "5m", fenced_pool = true, max_runtime = "1h")]
async fn sync(ctx: &FenceCtx<sqlx09::Postgres>, warehouse: Warehouse, url: String) -> Result<()> {
    let attach = ctx.attach_sql()?;
    let options = PgPoolOptions::new().after_connect(move |conn, _| {
        let attach = attach.clone(); // send it after your own hook's statements
        Box::pin(async move { conn.execute(attach.as_str()).await.map(drop) })
    });
    let products = Products { pool: options.connect_lazy(&url)? };
    let result = sync_stock(&products, &warehouse).await;
    let _ = tokio::time::timeout(Duration::from_secs(1), products.pool.close()).await;
    result
}
