// From `fenced_pool.md` of release 0.9.0.

use sqlx::{Executor, mysql::MySqlPoolOptions};

#[fenced_job(lease = "accounts:trials", every = "1m", fenced_pool = true)]
async fn trials(ctx: &FenceCtx<sqlx09::MySql>, url: String) -> anyhow::Result<()> {
    // Without autocommit, the session would keep a lock that blocks every takeover.
    let attach = format!("{}; COMMIT", ctx.attach_sql()?);
    let options = MySqlPoolOptions::new().after_connect(move |conn, _| {
        let attach = attach.clone(); // send it after your own hook's statements
        Box::pin(async move { conn.execute(attach.as_str()).await.map(drop) })
    });
    let pool = options.connect_lazy(&url)?;
    let result = end_trials(&pool).await;
    let _ = tokio::time::timeout(Duration::from_secs(1), pool.close()).await;
    Ok(result?)
}
