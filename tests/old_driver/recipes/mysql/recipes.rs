//! The recipes for sqlx 0.8 and mysql_async, each on a pool with a setting of the service's own.
//!
//! There is one test, because it gets one database in `DATABASE_URL`.

#![deny(deprecated)]

#[path = "../checks.rs"]
mod checks;

use checks::{Observer, WRITE, after_takeover};

const OWN_HOOK: &str = "SET @tenant = 7";
const TENANT: &str = "SELECT @tenant";

#[tokio::test(flavor = "multi_thread")]
async fn the_recipes_are_fenced() {
    let url = std::env::var("DATABASE_URL").unwrap();
    let observer = Observer::new(&url).await;
    on_sqlx08::check(&observer, &url).await;
    on_mysql_async::check(&observer, &url).await;
}

mod on_sqlx08 {
    use sqlx::{Executor, mysql::MySqlPoolOptions};

    use super::*;

    fence_tests_pages::include_example!("other_drivers#sqlx-08");

    async fn end_trials(pool: &MySqlPool) -> sqlx::Result<()> {
        assert_eq!(sqlx::query_scalar::<_, i64>(TENANT).fetch_one(pool).await?, 7);
        let mut held = pool.acquire().await?;
        held.execute(WRITE).await?;
        let pool = pool.clone();
        let writes =
            async move { [held.execute(WRITE).await.is_ok(), pool.execute(WRITE).await.is_ok()] };
        after_takeover(writes).await;
        Ok(())
    }

    pub async fn check(observer: &Observer<MySql>, url: &str) {
        let hooked = MySqlPoolOptions::new()
            .after_connect(|conn, _| Box::pin(async { conn.execute(OWN_HOOK).await.map(drop) }));
        let pool = hooked.connect_lazy(url).unwrap();
        observer.assert_starts(start(pool.clone(), url)).await;
        let db = Fenced::new(pool);
        observer.assert_fenced(|| trials(db.clone())).await;
    }
}

mod on_mysql_async {
    use mysql_async::{PoolConstraints, PoolOpts, prelude::Queryable};

    use super::*;

    include!("../../../../examples/drivers/mysql_async_pool.rs");

    /// The pool has two connections, so each is used after its recycling.
    async fn end_trials(pool: &Pool) -> anyhow::Result<()> {
        for mut conn in [pool.get_conn().await?, pool.get_conn().await?] {
            assert_eq!(conn.query_first(TENANT).await?, Some(7));
        }
        // This one commits nothing, so it still has any lock that ATTACH has left.
        let idle = pool.get_conn().await?;
        let mut held = pool.get_conn().await?;
        held.query_drop(format!("{WRITE}; COMMIT")).await?;
        let pool = pool.clone();
        let writes = async move {
            let has_written = held.query_drop(format!("{WRITE}; COMMIT")).await.is_ok();
            drop((idle, held));
            // Without a reset, the pool can lend a connection whose session has been ended.
            let write = async { pool.get_conn().await?.query_drop(WRITE).await };
            [has_written, write.await.is_ok()]
        };
        after_takeover(writes).await;
        Ok(())
    }

    pub async fn check(observer: &Observer<MySql>, url: &str) {
        for resets in [true, false] {
            for autocommit in ["SET autocommit = 1", "SET autocommit = 0"] {
                let size = PoolConstraints::new(2, 2).unwrap();
                let pool = PoolOpts::new().with_constraints(size).with_reset_connection(resets);
                let options = OptsBuilder::from_opts(Opts::from_url(url).unwrap());
                let options = options.prefer_socket(false).pool_opts(pool).init(vec![autocommit]);
                let setup = vec![OWN_HOOK, autocommit, "DO RELEASE_ALL_LOCKS()"];
                let options = Opts::from(options.setup(setup));
                observer.assert_fenced(|| trials(options.clone())).await;
            }
        }
    }
}
