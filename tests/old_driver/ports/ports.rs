//! `assert_fenced` on ports to the fenced pool that need this workspace's drivers or features.
//!
//! There is one test, because it gets one database in `DATABASE_URL`.

#![deny(deprecated)]

use std::panic::AssertUnwindSafe;

use anyhow::Result;
use fence_runtime::{Fence, FenceCtx, FencedJob, fenced_job, testing::assert_fenced};
use futures_util::FutureExt;
use mysql_async::{Opts, OptsBuilder, prelude::Queryable};
use sqlx::Executor;
use sqlx09::MySql;

const WRITE: &str = "INSERT INTO entries VALUES (1)";

/// Without the feature `sqlx08`, the compiler does not recognize this pool.
#[fenced_job(lease = "import", fenced_pool = true)]
async fn keeps_its_pool(_ctx: &FenceCtx<MySql>, pool: sqlx::MySqlPool) -> Result<()> {
    Ok(pool.execute(WRITE).await.map(drop)?)
}

/// mysql_async resets a connection that returns to its pool, and then repeats only `setup`.
#[fenced_job(lease = "import", fenced_pool = true)]
async fn on_mysql_async(ctx: &FenceCtx<MySql>, url: &str, in_setup: bool) -> Result<()> {
    let attach = vec![ctx.attach_sql()?];
    let options = OptsBuilder::from_opts(Opts::from_url(&format!("{url}?pool_min=1&pool_max=1"))?);
    let options = if in_setup { options.setup(attach) } else { options.init(attach) };
    let pool = mysql_async::Pool::new(options.prefer_socket(false));
    for _ in 0..2 {
        pool.get_conn().await?.query_drop(WRITE).await?;
    }
    Ok(pool.disconnect().await?)
}

async fn failure_of<J: FencedJob<Db = MySql>>(
    fence: &Fence<MySql>,
    job: impl FnMut() -> J,
) -> Option<String> {
    let test = assert_fenced(fence, async || Ok(()), job).into_future();
    Some(*AssertUnwindSafe(test).catch_unwind().await.err()?.downcast().unwrap())
}

#[tokio::test]
async fn only_the_sound_port_passes() {
    let url = std::env::var("DATABASE_URL").unwrap();
    let pool = sqlx::MySqlPool::connect_lazy(&url).unwrap();
    pool.execute("CREATE TABLE entries (n int)").await.unwrap();
    let builder = Fence::builder(sqlx09::MySqlPool::connect_lazy(&url).unwrap());
    let builder = builder.isolation(fence_runtime::Isolation::ReadCommitted);
    let fence = builder.migrate().build().await.unwrap();

    assert_eq!(failure_of(&fence, || on_mysql_async(&url, true)).await, None);
    for failure in [
        failure_of(&fence, || on_mysql_async(&url, false)).await,
        failure_of(&fence, || keeps_its_pool(pool.clone())).await,
    ] {
        assert!(failure.as_ref().unwrap().contains(".entries\" with \"INSERT\""), "{failure:?}");
    }
}
