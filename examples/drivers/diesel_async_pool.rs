// A fenced pool for diesel-async with deadpool, on PostgreSQL.
// `pool_builder` is your code that sets the URL, TLS and hooks.

use diesel_async::pooled_connection::PoolError;
use diesel_async::pooled_connection::deadpool::{Hook, HookError};
use diesel_async::{AsyncPgConnection, SimpleAsyncConnection};
use fence_runtime::{FenceCtx, fenced_job, sqlx::Postgres};

fn attach(sql: String) -> Hook<AsyncPgConnection> {
    Hook::async_fn(move |conn: &mut AsyncPgConnection, _| {
        let sql = sql.clone();
        let failed = |error| HookError::Backend(PoolError::QueryError(error));
        Box::pin(async move { conn.batch_execute(&sql).await.map_err(failed) })
    })
}

#[fenced_job(lease = "accounts:trials", every = "1m", fenced_pool = true)]
async fn trials(ctx: &FenceCtx<Postgres>, config: Config) -> anyhow::Result<()> {
    let pool = pool_builder(&config)?
        .post_create(attach(ctx.attach_sql()?))
        // Recycling can reset a session, as a `CustomQuery` with DISCARD ALL does.
        .post_recycle(attach(ctx.attach_sql()?))
        .build()?;
    end_trials(&pool).await?;

    // `get_result` returns at its first row, and dropping the pool would roll the statement back.
    // The hook of each checkout waits for the connection's last statement.
    let mut finished = Vec::new();
    for _ in 0..pool.status().available {
        finished.push(pool.get().await?);
    }
    Ok(())
}
