//! The manual's recipe "Transactions on MySQL" and its test, word for word.
//!
//! To record a new `query!`, build its crate with `SQLX_OFFLINE=false`, `SQLX_OFFLINE_DIR` set to
//! that crate's `.sqlx`, and a `DATABASE_URL` that has the tables of `migrations`.

#[cfg(test)]
mod tests;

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

#[sqlx::test]
async fn billing_is_fenced(pool: MySqlPool) -> anyhow::Result<()> {
    let url = sqlx::ConnectOptions::to_url_lossy(&*pool.connect_options());
    let (fence, reads) = start(url.as_str()).await?;
    let setup = async || {
        pool.execute(include_str!("reset.sql")).await?; // no invoices, and an unbilled order
        Ok(())
    };
    fence_runtime::testing::assert_fenced(&fence, setup, || bill(reads.clone(), 7)).await;
    Ok(())
}
