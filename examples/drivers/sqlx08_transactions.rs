// Fenced transactions with sqlx 0.8 on PostgreSQL. It needs fence's feature `sqlx08`.
//
// For a function that takes `&mut Transaction`, import `sqlx::Acquire`, call
// `tx.connection().begin()`, and commit that savepoint afterwards.

use fence_runtime::{FenceCtx, Fenced, fenced_job, sqlx::Postgres};

fn sqlx_pool(url: &str) -> anyhow::Result<Fenced<sqlx::PgPool>> {
    let options: sqlx::postgres::PgConnectOptions = url.parse()?;
    let options = options.options([("default_transaction_read_only", "on")]);
    Ok(Fenced::new(sqlx::PgPool::connect_lazy_with(options)))
}

#[fenced_job(lease = "fee:{id}", once = "book")]
async fn fee(ctx: &FenceCtx<Postgres>, db: Fenced<sqlx::PgPool>, id: i64) -> anyhow::Result<()> {
    ctx.on(&db)
        .complete(async |tx| {
            let insert = sqlx::query("INSERT INTO ledger VALUES ($1, -30)").bind(id);
            insert.execute(tx.connection()).await?;
            Ok(())
        })
        .await
}
