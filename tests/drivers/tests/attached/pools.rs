//! SeaORM 2, and deadpool under each of its ways to recycle a connection.
//!
//! Each helper reads on one checkout and writes on the next, so its write follows a recycling.

use super::*;

mod deadpool {
    use deadpool_postgres::{Manager, ManagerConfig, Pool, PoolBuilder, RecyclingMethod};

    use super::*;

    include!("../../../../examples/drivers/deadpool_postgres_pool.rs");

    conformance! { on postgres: a_takeover_stops_the_helper }

    struct Config(String, RecyclingMethod);

    fn pool_builder(Config(url, method): &Config) -> anyhow::Result<PoolBuilder> {
        let config = ManagerConfig { recycling_method: method.clone() };
        Ok(Pool::builder(Manager::from_config(url.parse()?, tokio_postgres::NoTls, config)))
    }

    async fn end_trials(pool: &Pool) -> anyhow::Result<()> {
        let number = pool.get().await?.query_one(SCRIPT, &[]).await?.get(0);
        let held = pool.get().await?;
        held.batch_execute(WRITE).await?;
        let pool = pool.clone();
        let writes =
            async move { [held.batch_execute(WRITE).await.is_ok(), pool.get().await.is_ok()] };
        after_takeover(number, writes).await;
        Ok(())
    }

    async fn a_takeover_stops_the_helper(db: PostgresDb) {
        use RecyclingMethod::{Clean, Custom, Fast, Verified};

        for method in [Fast, Verified, Clean, Custom("DISCARD ALL".into())] {
            assert_fenced(&db.another().await, |url| trials(Config(url, method.clone()))).await;
        }
    }
}

mod diesel_deadpool {
    use diesel::{dsl::sql, sql_types::BigInt};
    use diesel_async::{
        RunQueryDsl,
        pooled_connection::{
            AsyncDieselConnectionManager, ManagerConfig, RecyclingMethod,
            deadpool::{Pool, PoolBuilder},
        },
    };

    use super::*;

    include!("../../../../examples/drivers/diesel_async_pool.rs");

    conformance! { on postgres: a_takeover_stops_the_helper }

    struct Config(String, &'static str);

    fn pool_builder(
        Config(url, method): &Config,
    ) -> anyhow::Result<PoolBuilder<AsyncPgConnection>> {
        let mut config = ManagerConfig::<AsyncPgConnection>::default();
        config.recycling_method = match *method {
            "fast" => RecyclingMethod::Fast,
            "verified" => RecyclingMethod::Verified,
            "query" => RecyclingMethod::CustomQuery("SELECT pg_advisory_unlock_all()".into()),
            _ => RecyclingMethod::CustomFunction(Box::new(|conn| {
                Box::pin(conn.batch_execute("DISCARD ALL"))
            })),
        };
        Ok(Pool::builder(AsyncDieselConnectionManager::new_with_config(url, config)))
    }

    async fn end_trials(pool: &Pool<AsyncPgConnection>) -> anyhow::Result<()> {
        let number = sql::<BigInt>(SCRIPT).get_result(&mut pool.get().await?).await?;
        let mut held = pool.get().await?;
        held.batch_execute(WRITE).await?;
        let pool = pool.clone();
        let writes =
            async move { [held.batch_execute(WRITE).await.is_ok(), pool.get().await.is_ok()] };
        after_takeover(number, writes).await;
        Ok(())
    }

    async fn a_takeover_stops_the_helper(db: PostgresDb) {
        for method in ["fast", "verified", "query", "function"] {
            assert_fenced(&db.another().await, |url| trials(Config(url, method))).await;
        }
    }
}

mod diesel_unread_rows {
    use diesel::{dsl::sql, sql_types::Text};
    use diesel_async::{
        RunQueryDsl,
        pooled_connection::{
            AsyncDieselConnectionManager,
            deadpool::{Pool, PoolBuilder},
        },
    };

    use super::*;

    include!("../../../../examples/drivers/diesel_async_pool.rs");

    conformance! { on postgres: the_last_write_commits }

    struct Config(String);

    fn pool_builder(config: &Config) -> anyhow::Result<PoolBuilder<AsyncPgConnection>> {
        anyhow::ensure!(!config.0.is_empty(), "the URL is missing");
        Ok(Pool::builder(AsyncDieselConnectionManager::new(&config.0)))
    }

    /// The rows exceed a socket's buffers, so the server cannot commit before most are read.
    async fn end_trials(pool: &Pool<AsyncPgConnection>) -> anyhow::Result<()> {
        let _other = pool.get().await?;
        let update = sql::<Text>("UPDATE accounts SET n = 1 RETURNING repeat('x', 4000)");
        update.get_result::<String>(&mut pool.get().await?).await?;
        Ok(())
    }

    async fn the_last_write_commits(db: PostgresDb) {
        db.sql("CREATE TABLE accounts AS SELECT 0 AS n FROM generate_series(1, 20000)").await;
        db.fence().await.run(trials(Config(db.url().to_owned()))).await.unwrap();
        assert_eq!(db.int("SELECT sum(n) FROM accounts").await, 20_000);
    }
}

mod sea_orm_2 {
    use fence_tests::app::eventually;
    use sea_orm::{ConnectionTrait, Database, DbBackend, DbErr, Statement, TransactionTrait};

    use super::*;

    include!("../../../../examples/drivers/sea_orm_2_pool.rs");

    conformance! { on postgres: a_takeover_stops_the_helper, the_service_runs_the_job }

    async fn end_trials(orm: &DatabaseConnection) -> Result<(), DbErr> {
        let row = orm.query_one_raw(Statement::from_string(DbBackend::Postgres, SCRIPT)).await?;
        let number = row.unwrap().try_get_by_index(0)?;
        orm.execute_unprepared(WRITE).await?;
        let held = orm.begin().await?;
        let orm = orm.clone();
        let writes = async move {
            let has_written = held.execute_unprepared(WRITE).await.is_ok();
            [has_written, orm.execute_unprepared(WRITE).await.is_ok()]
        };
        after_takeover(number, writes).await;
        Ok(())
    }

    async fn a_takeover_stops_the_helper(db: PostgresDb) {
        assert_fenced(&db, |_| trials()).await;
    }

    async fn the_service_runs_the_job(db: PostgresDb) {
        db.sql("CREATE TABLE counters AS SELECT 0::bigint AS n, -1::bigint AS script").await;
        let fence = start(&Database::connect(db.url()).await.unwrap()).await.unwrap();
        eventually("the job writes", async || db.int("SELECT n FROM counters").await > 0).await;
        assert!(fence.shutdown(Duration::from_secs(60)).await.is_empty());
    }
}
