//! The job: each tenant gets one invoice in each period.

use std::time::Duration;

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

/// A repository. The one that jobs get has the read-only pool, so it cannot bypass the fence.
pub(crate) struct Orders {
    pub(crate) pool: SqlitePool,
}

impl Orders {
    /// The scheduler reloads this list, so tenants can come and go.
    pub(crate) async fn tenants(&self) -> sqlx::Result<Vec<String>> {
        let tenants = sqlx::query_scalar("SELECT DISTINCT tenant FROM orders ORDER BY tenant");
        tenants.fetch_all(&self.pool).await
    }

    async fn total(&self, tenant: &str) -> sqlx::Result<i64> {
        let total = sqlx::query_scalar("SELECT sum(cents) FROM orders WHERE tenant = ?");
        total.bind(tenant).fetch_one(&self.pool).await
    }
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
    orders: &Orders,
    tenant: String,
    replica: &str,
) -> anyhow::Result<()> {
    let cents = orders.total(&tenant).await?;

    // Slow work. No transaction is open, and the lease is renewed in the background.
    for page in 1..=4 {
        ctx.progress(&format!("page {page} of 4")).await?;
        sleep(Duration::from_millis(100)).await;
    }

    // A late run or a retry still bills its own period.
    let period = ctx.period()?.unix_seconds();
    let invoice = sqlx::query("INSERT INTO invoices VALUES (?, ?, ?, ?, ?, ?)")
        .bind(&tenant)
        .bind(ctx.work_key())
        .bind(period.start)
        .bind(period.end)
        .bind(cents)
        .bind(replica);
    ctx.complete(async |tx| tx.terminal(invoice).await).await?;
    Ok(())
}

#[cfg(test)]
#[sqlx::test]
async fn the_job_is_fenced(pool: SqlitePool) -> anyhow::Result<()> {
    use fence_runtime::{Fence, testing::assert_fenced};

    sqlx::raw_sql(TABLES).execute(&pool).await?;
    let fence = Fence::builder(pool).migrate().build().await?;
    let orders = Orders { pool: fence.read_only_pool()? };
    assert_fenced(&fence, async || Ok(()), || bill(&orders, "alba".into(), "test")).await;
    Ok(())
}
