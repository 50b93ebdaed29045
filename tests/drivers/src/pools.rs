//! The pools that `Fenced` supports. Each module has the same items, in its driver's own API.
//!
//! | function | what it does |
//! |---|---|
//! | `pool`, `size` | makes a lazy pool; counts its connections |
//! | `send`, `pay` | runs SQL; inserts a payout with a bound parameter |
//! | `nested` | pays in a nested transaction, which commits if `then` succeeds |
//! | `unfenced`, `plain` | runs SQL on the pool itself; pays in a transaction without fence |

pub mod diesel_async {
    use anyhow::Result;
    use diesel::sql_types::BigInt;
    use diesel_async::{
        AsyncConnection, AsyncPgConnection, RunQueryDsl, SimpleAsyncConnection,
        pooled_connection::{AsyncDieselConnectionManager, deadpool},
    };
    use futures_util::future::BoxFuture;

    pub type Pool = deadpool::Pool<AsyncPgConnection>;

    pub fn pool(url: &str, size: usize) -> Pool {
        Pool::builder(AsyncDieselConnectionManager::new(url)).max_size(size).build().unwrap()
    }

    pub fn size(pool: &Pool) -> usize {
        pool.status().size
    }

    pub async fn send(conn: &mut AsyncPgConnection, sql: &str) -> Result<()> {
        Ok(conn.batch_execute(sql).await?)
    }

    pub async fn pay(conn: &mut AsyncPgConnection, token: i64) -> Result<usize> {
        Ok(diesel::sql_query(crate::PAY).bind::<BigInt, _>(token).execute(conn).await?)
    }

    pub async fn nested(
        conn: &mut AsyncPgConnection,
        token: i64,
        then: BoxFuture<'static, Result<()>>,
    ) -> Result<()> {
        conn.transaction(async move |conn| {
            pay(conn, token).await?;
            then.await
        })
        .await
    }

    pub async fn unfenced(pool: &Pool, sql: &str) -> Result<()> {
        send(&mut *pool.get().await?, sql).await
    }

    pub async fn plain(pool: &Pool) -> Result<()> {
        nested(&mut *pool.get().await?, 1, Box::pin(async { Ok(()) })).await
    }
}

pub mod deadpool_postgres {
    use anyhow::Result;
    pub use deadpool_postgres::Pool;
    use deadpool_postgres::{Manager, Transaction};
    use futures_util::future::BoxFuture;

    pub fn pool(url: &str, size: usize) -> Pool {
        let manager = Manager::new(url.parse().unwrap(), tokio_postgres::NoTls);
        Pool::builder(manager).max_size(size).build().unwrap()
    }

    pub fn size(pool: &Pool) -> usize {
        pool.status().size
    }

    pub async fn send(tx: &mut Transaction<'_>, sql: &str) -> Result<()> {
        Ok(tx.batch_execute(sql).await?)
    }

    pub async fn pay(tx: &mut Transaction<'_>, token: i64) -> Result<u64> {
        let insert = tx.prepare_cached(crate::PAY).await?;
        Ok(tx.execute(&insert, &[&token]).await?)
    }

    pub async fn nested(
        tx: &mut Transaction<'_>,
        token: i64,
        then: BoxFuture<'static, Result<()>>,
    ) -> Result<()> {
        let mut tx = tx.transaction().await?;
        pay(&mut tx, token).await?;
        then.await?;
        Ok(tx.commit().await?)
    }

    pub async fn unfenced(pool: &Pool, sql: &str) -> Result<()> {
        Ok(pool.get().await?.batch_execute(sql).await?)
    }

    pub async fn plain(pool: &Pool) -> Result<()> {
        let mut client = pool.get().await?;
        let mut tx = client.transaction().await?;
        pay(&mut tx, 1).await?;
        Ok(tx.commit().await?)
    }
}

pub mod sqlx08 {
    use anyhow::Result;
    use futures_util::future::BoxFuture;
    pub use sqlx::PgPool as Pool;
    use sqlx::{Connection, Executor, PgConnection, postgres::PgPoolOptions};

    pub fn pool(url: &str, size: usize) -> Pool {
        PgPoolOptions::new().max_connections(size as u32).connect_lazy(url).unwrap()
    }

    pub fn size(pool: &Pool) -> usize {
        pool.size() as usize
    }

    pub async fn send(conn: &mut PgConnection, sql: &str) -> Result<()> {
        Ok(conn.execute(sql).await.map(drop)?)
    }

    pub async fn pay(conn: &mut PgConnection, token: i64) -> Result<u64> {
        Ok(sqlx::query(crate::PAY).bind(token).execute(conn).await?.rows_affected())
    }

    pub async fn nested(
        conn: &mut PgConnection,
        token: i64,
        then: BoxFuture<'static, Result<()>>,
    ) -> Result<()> {
        let mut tx = conn.begin().await?;
        pay(&mut tx, token).await?;
        then.await?;
        Ok(tx.commit().await?)
    }

    pub async fn unfenced(pool: &Pool, sql: &str) -> Result<()> {
        Ok(pool.execute(sql).await.map(drop)?)
    }

    pub async fn plain(pool: &Pool) -> Result<()> {
        nested(&mut *pool.acquire().await?, 1, Box::pin(async { Ok(()) })).await
    }
}
