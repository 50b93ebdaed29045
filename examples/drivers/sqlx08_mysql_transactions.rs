// A job on MySQL or MariaDB that reads with sqlx 0.8, and writes with 0.9.
// It marks the orders that it bills, so handlers may change one only `WHERE invoice IS NULL`.

use chrono::{DateTime, Utc};
use fence_runtime::{Fence, FenceCtx, Isolation, fenced_job};
use sqlx::{Executor, MySqlPool, mysql::MySqlPoolOptions};

pub async fn start(url: &str) -> anyhow::Result<(Fence<sqlx09::MySql>, MySqlPool)> {
    let pool = sqlx09::MySqlPool::connect_lazy(url)?;
    let fence = Fence::builder(pool).isolation(Isolation::ReadCommitted).migrate().build().await?;
    let read_only = MySqlPoolOptions::new().after_connect(|conn, _| {
        Box::pin(async move { conn.execute("SET SESSION TRANSACTION READ ONLY").await.map(drop) })
    });
    Ok((fence, read_only.connect_lazy(url)?))
}

#[fenced_job(lease = "customer:{id}:billing", every = "1d", required = true)]
pub async fn bill(ctx: &FenceCtx<sqlx09::MySql>, reads: MySqlPool, id: i64) -> anyhow::Result<()> {
    let customer = sqlx::query!("SELECT address FROM customers WHERE id = ?", id);
    let address = customer.fetch_one(&reads).await?.address;
    let end = DateTime::<Utc>::from(ctx.period()?.at());
    let invoice = uuid::Uuid::new_v4().to_string();
    let mark = "UPDATE orders SET invoice = ?
                WHERE invoice IS NULL AND customer = ? AND booked_at < ?";
    let add = "INSERT INTO invoices (id, address, cents)
               SELECT ?, ?, coalesce(sum(cents), 0) FROM orders WHERE invoice = ?";
    ctx.complete(async |tx| {
        sqlx09::query(mark).bind(&invoice).bind(id).bind(end).execute(tx.executor()).await?;
        tx.terminal(sqlx09::query(add).bind(&invoice).bind(&address).bind(&invoice)).await?;
        Ok(())
    })
    .await
}
