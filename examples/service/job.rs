// The job: it bills each order once, by marking the order with its invoice.

use std::time::Duration;

use fence_runtime::{FenceCtx, Protect, fenced_job};
use sqlx::Sqlite;
use tokio::time::sleep;
use uuid::Uuid;

/// The service may change or delete an order only `WHERE invoice IS NULL`. A period is no unique
/// key of `invoices`, because a rerun adds an invoice for the orders that have arrived since.
pub(crate) const TABLES: &str = "
    CREATE TABLE tenants (name varchar(40) PRIMARY KEY);
    CREATE TABLE orders (
        tenant varchar(40) NOT NULL, cents bigint NOT NULL, booked_at bigint NOT NULL,
        invoice varchar(36));
    CREATE INDEX orders_by_invoice ON orders (invoice, tenant, booked_at);
    CREATE TABLE invoices (
        id varchar(36) PRIMARY KEY, tenant varchar(40) NOT NULL,
        starts bigint NOT NULL, ends bigint NOT NULL, replica text NOT NULL, cents bigint NOT NULL
    )";

/// The database accepts a tenant's invoice only from that tenant's job.
pub(crate) fn invoices() -> Protect {
    Protect::table("invoices").lease("tenant:{tenant}:billing")
}

/// There is no lower bound on `booked_at`, so an order that commits late is on the next invoice.
const MARK_ORDERS: &str = "
    UPDATE orders SET invoice = $1 WHERE invoice IS NULL AND tenant = $2 AND booked_at < $3";
const ADD_INVOICE: &str = "
    INSERT INTO invoices (id, tenant, starts, ends, replica, cents)
    SELECT $1, $2, $3, $4, $5, coalesce(sum(cents), 0) FROM orders WHERE invoice = $6";

/// Runs every three seconds for the demo. A job that bills calendar months would use
/// `cron = "0 0 1 * *"`, and the default TTL and backoff.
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
    // Slow work. No transaction is open, and the lease is renewed in the background.
    for page in 1..=4 {
        ctx.progress(&format!("page {page} of 4")).await?;
        sleep(Duration::from_millis(100)).await;
    }

    let period = ctx.period()?.unix_seconds();
    // Not the work key: a rerun has the same one, and would sum the first run's orders again.
    let invoice = Uuid::new_v4().to_string();
    ctx.complete(async |tx| {
        // Marking no order is a success: a later period may have run first.
        let mark = sqlx::query(MARK_ORDERS).bind(&invoice).bind(&tenant).bind(period.end);
        mark.execute(tx.executor()).await?;

        let add = sqlx::query(ADD_INVOICE)
            .bind(&invoice)
            .bind(&tenant)
            .bind(period.start)
            .bind(period.end)
            .bind(replica)
            .bind(&invoice);
        tx.terminal(add).await?;
        Ok(())
    })
    .await
}
