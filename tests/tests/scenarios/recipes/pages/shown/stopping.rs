// From `fence-runtime/docs/api/FenceCtx.stopping.md`.

use fence_runtime::{FenceCtx, fenced_job};

#[fenced_job(lease = "billing", once = "{month}")]
async fn bill(ctx: &FenceCtx<sqlx::Postgres>, month: &str) -> anyhow::Result<()> {
    // A retry skips the tenants that already have this month's invoice.
    let unbilled = "SELECT id FROM tenants WHERE NOT EXISTS
                    (SELECT 1 FROM invoices WHERE tenant = tenants.id AND month = $1)";
    let unbilled = sqlx::query_scalar(unbilled).bind(month);
    let mut read = ctx.read().await?;
    let tenants: Vec<i64> = unbilled.fetch_all(read.executor()).await?;
    read.close().await?;

    for tenant in tenants {
        if ctx.is_stopping() {
            anyhow::bail!("stopped");
        }
        let insert = sqlx::query("INSERT INTO invoices (tenant, month) VALUES ($1, $2)");
        ctx.execute(insert.bind(tenant).bind(month)).await?;
    }
    Ok(())
}
