// From `fence-runtime/docs/schedules.md`.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres};

#[fenced_job(
    lease = "tenant:{tenant}:billing",
    cron = "0 0 1 * *", tz = zone, delay = "3h", required = true, catch_up = 3, max_attempts = 5
)]
async fn bill(ctx: &FenceCtx<Postgres>, tenant: i64, zone: String) -> Result<(), Error> {
    let period = ctx.period()?;
    let sql = "INSERT INTO invoices VALUES ($1, $2::timestamptz, $3::timestamptz)
               ON CONFLICT (tenant, since) DO NOTHING"; // a unique key, for reruns
    let invoice = sqlx::query(sql)
        .bind(tenant)
        .bind(period.previous_local().timestamp().to_string())
        .bind(period.at_local().timestamp().to_string());
    ctx.complete(async |tx| invoice.execute(tx.executor()).await).await?;
    Ok(())
}

async fn tenants(pool: PgPool) -> sqlx::Result<Vec<(i64, String)>> {
    sqlx::query_as("SELECT id, zone FROM tenants").fetch_all(&pool).await
}
