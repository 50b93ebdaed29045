// From `fence-runtime/docs/testing.md`.

use fence_runtime::{Error, Fence, FenceCtx, fenced_job, testing};
use sqlx::{PgPool, Postgres};

#[fenced_job(lease = "tenant:{tenant}:billing", once = "{month}")]
async fn bill(ctx: &FenceCtx<Postgres>, tenant: i64, month: &str) -> Result<(), Error> {
    let insert = sqlx::query("INSERT INTO invoices (tenant, month) VALUES ($1, $2)");
    ctx.complete(async |tx| tx.terminal(insert.bind(tenant).bind(month)).await).await?;
    Ok(())
}

// Run it with #[sqlx::test].
async fn a_month_is_billed_once(pool: PgPool) {
    let fence = Fence::builder(pool.clone()).migrate().build().await.unwrap();
    // Unless `invoices` is protected, `delete.execute(&pool)` is enough.
    let setup = async || {
        let lease = testing::lease("tenant:7:billing");
        let delete = sqlx::query("DELETE FROM invoices");
        testing::transaction(&fence, lease, async |tx| delete.execute(tx.executor()).await).await?;
        Ok(())
    };
    testing::assert_fenced(&fence, setup, || bill(7, "2026-11")).await;

    let check = async || {
        let count = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM invoices");
        assert_eq!(count.fetch_one(&pool).await?, 1);
        Ok(())
    };
    testing::explore(&fence, setup, || bill(7, "2026-11"), check).await.unwrap();
}
