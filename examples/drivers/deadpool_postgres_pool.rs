// A fenced pool for deadpool-postgres.
// `pool_builder` is your code that sets the URL, TLS and hooks.

use deadpool_postgres::{Hook, HookError};
use fence_runtime::{FenceCtx, fenced_job, sqlx::Postgres};

fn attach(sql: String) -> Hook {
    Hook::async_fn(move |client, _| {
        let sql = sql.clone();
        Box::pin(async move { client.batch_execute(&sql).await.map_err(HookError::Backend) })
    })
}

#[fenced_job(lease = "accounts:trials", every = "1m", fenced_pool = true)]
async fn trials(ctx: &FenceCtx<Postgres>, config: Config) -> anyhow::Result<()> {
    let pool = pool_builder(&config)?
        .post_create(attach(ctx.attach_sql()?))
        // Recycling can reset a session, as `RecyclingMethod::Clean` does. This hook costs a commit
        // for each checkout. With `Fast` or `Verified`, and no reset in your hooks, omit it.
        .post_recycle(attach(ctx.attach_sql()?))
        .build()?;
    end_trials(&pool).await
}
