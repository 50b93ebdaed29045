// A fenced pool for mysql_async. Limit it to 32 connections, as with `pool_max=32` in its URL.

use fence_runtime::{FenceCtx, fenced_job, sqlx::MySql};
use mysql_async::{Opts, OptsBuilder, Pool};

#[fenced_job(lease = "accounts:trials", every = "1m", fenced_pool = true)]
async fn trials(ctx: &FenceCtx<MySql>, options: Opts) -> anyhow::Result<()> {
    // Without autocommit, the session would keep a lock that blocks every takeover.
    let attach = format!("{}; COMMIT", ctx.attach_sql()?);
    // Unlike `init`, `setup` runs again whenever the pool resets a session.
    let mut setup = options.setup().to_vec();
    setup.insert(0, attach); // mysql_async runs the first statement last
    let pool = Pool::new(OptsBuilder::from_opts(options).setup(setup));
    end_trials(&pool).await
}
