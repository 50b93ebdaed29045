//! The job: each tenant gets one invoice in each period.

use std::time::{Duration, UNIX_EPOCH};

use fence_runtime::{FenceCtx, Protect, fenced_job};
use sqlx::{Sqlite, SqlitePool};
use tokio::time::sleep;

/// `invoices` has no unique key on purpose: only the fence prevents duplicates here.
pub(crate) const TABLES: &str = "\
    CREATE TABLE orders (tenant text NOT NULL, cents int NOT NULL);
    INSERT INTO orders VALUES ('alba', 1200), ('alba', 350), ('birch', 9900), ('cedar', 4205);
    CREATE TABLE invoices (
        tenant text NOT NULL, period text NOT NULL, starts int NOT NULL, ends int NOT NULL,
        cents int NOT NULL, replica text NOT NULL
    )";

/// The database accepts a tenant's invoice only from that tenant's job.
pub(crate) fn invoices() -> Protect {
    Protect::table("invoices").lease("tenant:{tenant}:billing")
}

/// The scheduler reloads this list, so tenants can come and go.
pub(crate) async fn tenants(pool: &SqlitePool) -> sqlx::Result<Vec<String>> {
    sqlx::query_scalar("SELECT DISTINCT tenant FROM orders ORDER BY tenant").fetch_all(pool).await
}

/// Runs every three seconds for the demo. A nightly job would use `cron = "30 2 * * *"`, and the
/// default TTL and backoff.
#[fenced_job(
    lease = "tenant:{tenant}:billing",
    cron = "*/3 * * * * *",
    tz = "Europe/Berlin",
    required = true,
    catch_up = 10,
    backoff = "200ms",
    ttl = "1s"
)]
pub(crate) async fn bill(
    ctx: &FenceCtx<Sqlite>,
    tenant: String,
    replica: &str,
) -> anyhow::Result<()> {
    let mut read = ctx.read().await?;
    let cents = sqlx::query_scalar("SELECT sum(cents) FROM orders WHERE tenant = ?").bind(&tenant);
    let cents: i64 = cents.fetch_one(read.executor()).await?;
    read.close().await?;

    // Slow work. No transaction is open, and the lease is renewed in the background.
    for page in 1..=4 {
        ctx.progress(&format!("page {page} of 4")).await?;
        sleep(Duration::from_millis(100)).await;
    }

    // A late run or a retry still bills its own period.
    let period = ctx.period()?;
    let invoice = sqlx::query("INSERT INTO invoices VALUES (?, ?, ?, ?, ?, ?)")
        .bind(&tenant)
        .bind(ctx.work_key())
        .bind(period.previous().duration_since(UNIX_EPOCH)?.as_secs().cast_signed())
        .bind(period.at().duration_since(UNIX_EPOCH)?.as_secs().cast_signed())
        .bind(cents)
        .bind(replica);
    ctx.complete(async |tx| tx.terminal(invoice).await).await?;
    Ok(())
}
