// From `fence-runtime/docs/steps.md`.

use std::time::Duration;

use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres, query, query_scalar};

#[fenced_job(lease = "order:{uuid}", once = "accept", backoff = "10s..5m", max_attempts = 5)]
async fn accept(ctx: &FenceCtx<Postgres>, mailer: Mailer, uuid: String) -> anyhow::Result<()> {
    let sql = "INSERT INTO reserved SELECT id, items FROM orders WHERE uuid = $1 RETURNING items";
    let items: i64 = ctx.step("reserve", async |tx| {
        query_scalar(sql).bind(&uuid).fetch_one(tx.executor()).await
    }).await?;

    let message = ctx.effect("confirm", async |key| mailer.confirm(key, items).await).await?;

    let done = query("UPDATE orders SET message = $2 WHERE uuid = $1").bind(&uuid).bind(message);
    ctx.complete(async |tx| tx.terminal(done).await).await?;
    Ok(())
}

async fn open_orders(pool: PgPool) -> sqlx::Result<Vec<String>> {
    query_scalar("SELECT uuid FROM orders WHERE message IS NULL").fetch_all(&pool).await
}

fn start(fence: &Fence<Postgres>, pool: PgPool, mailer: Mailer) {
    let open = move || open_orders(pool.clone());
    let scheduler = fence.scheduler().each(open, move |uuid| accept(mailer.clone(), uuid));
    scheduler.reload_interval(Duration::from_secs(10)).spawn();
}
