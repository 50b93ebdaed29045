// From `fence-runtime/docs/fenced_pool.md`.

use sqlx::{Database, Executor, Pool, pool::PoolOptions};

fn attached_pool<DB: Database>(url: &str, attach: String) -> sqlx::Result<Pool<DB>>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let options = PoolOptions::<DB>::new().after_connect(move |conn, _| {
        let attach = attach.clone();
        // Run the statements of your own `after_connect` first.
        Box::pin(async move { conn.execute(attach.as_str()).await.map(drop) })
    });
    options.connect_lazy(url)
}

#[fenced_job(lease = "accounts:trials", every = "1m", fenced_pool = true)]
async fn trials(ctx: &FenceCtx<sqlx09::MySql>, url: String) -> anyhow::Result<()> {
    let pool = attached_pool(&url, ctx.attach_sql()?)?;
    let result = end_trials(&pool).await;
    let _ = tokio::time::timeout(Duration::from_secs(1), pool.close()).await;
    Ok(result?)
}
