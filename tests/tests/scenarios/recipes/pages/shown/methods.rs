// From `fence-runtime/docs/api/fenced_job.md`.

use fence_runtime::{Error, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
use sqlx::{PgPool, Postgres};

struct Billing {
    pool: PgPool,
    region: String,
}

impl Billing {
    #[fenced_job(lease = "billing:{self.region}:{tenant}", every = "1d", required = true)]
    async fn invoice(&self, ctx: &FenceCtx<Postgres>, tenant: i64) -> Result<Written, Error> {
        let price = sqlx::query_scalar("SELECT cents FROM plans WHERE tenant = $1").bind(tenant);
        let cents = price.fetch_one(&self.pool).await?; // a read may use the pool
        let day = ctx.period()?.unix_seconds().start;
        ctx.complete(async |tx| self.insert(tx, tenant, day, cents).await).await
    }

    #[terminal_write]
    async fn insert(
        &self,
        tx: &mut FencedTx<'_, Postgres>,
        tenant: i64,
        day: i64,
        cents: i64,
    ) -> Result<Written, Error> {
        // A rerun must not apply today's price to an existing invoice.
        let sql = "INSERT INTO invoices (region, tenant, day, cents) VALUES ($1, $2, $3, $4)
                   ON CONFLICT (region, tenant, day) DO NOTHING";
        let insert = sqlx::query(sql).bind(&self.region).bind(tenant).bind(day).bind(cents);
        tx.terminal(insert).rows(0..=1).await
    }
}
