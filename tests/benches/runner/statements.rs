//! What a fence is compared with: the same write without one, and between the statements of
//! ShedLock, which take a lock and give it back.

use fence_runtime::Backend;
use sqlx::{
    AssertSqlSafe, Connection, Database, Executor, MySql, Pool, Postgres, Sqlite,
    pool::PoolOptions, query::Query,
};

use super::{Once, once};

/// One row for each client.
pub const TABLES: &str = "CREATE TABLE runs (id bigint PRIMARY KEY, counter bigint NOT NULL);
    INSERT INTO runs VALUES (0, 0), (1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (6, 0), (7, 0);
    CREATE TABLE shedlock (name bigint PRIMARY KEY, lock_until double precision NOT NULL,
      locked_at double precision NOT NULL, locked_by varchar(255) NOT NULL);
    INSERT INTO shedlock SELECT id, 0, 0, '' FROM runs";

type QueryOf<DB> = Query<'static, DB, <DB as Database>::Arguments>;

/// What differs between the databases.
pub trait Statements: Backend<Connection: sqlx::migrate::Migrate> {
    const BEGIN: &'static str = "BEGIN";
    /// The time in seconds.
    const NOW: &'static str;

    /// The write of a client.
    fn update(client: usize) -> QueryOf<Self> {
        let sql = match Self::NAME {
            "PostgreSQL" => "UPDATE runs SET counter = counter + 1 WHERE id = $1",
            _ => "UPDATE runs SET counter = counter + 1 WHERE id = ?",
        };
        Self::bind(sqlx::query(sql), client)
    }

    fn bind(query: QueryOf<Self>, client: usize) -> QueryOf<Self>;
}

impl Statements for Postgres {
    const NOW: &'static str = "extract(epoch FROM now())";

    fn bind(query: QueryOf<Self>, client: usize) -> QueryOf<Self> {
        query.bind(client as i64)
    }
}

impl Statements for MySql {
    const NOW: &'static str = "UNIX_TIMESTAMP(NOW(3))";

    fn bind(query: QueryOf<Self>, client: usize) -> QueryOf<Self> {
        query.bind(client as i64)
    }
}

impl Statements for Sqlite {
    /// Or else a concurrent writer makes the transaction fail.
    const BEGIN: &'static str = "BEGIN IMMEDIATE";
    const NOW: &'static str = "(julianday('now') * 86400)";

    fn bind(query: QueryOf<Self>, client: usize) -> QueryOf<Self> {
        query.bind(client as i64)
    }
}

/// The baseline: a pool with spare connections that does not ping before it lends one.
pub fn tuned<DB: Statements>(options: <DB::Connection as Connection>::Options) -> Pool<DB> {
    PoolOptions::new().max_connections(16).test_before_acquire(false).connect_lazy_with(options)
}

/// The write in a transaction of the pool.
pub fn plain<DB: Statements>(pool: &Pool<DB>) -> Once<DB>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let pool = pool.clone();
    once(move |_, client| {
        let pool = pool.clone();
        Box::pin(async move {
            let mut tx = pool.begin_with(DB::BEGIN).await?;
            DB::update(client).execute(&mut *tx).await?;
            Ok(tx.commit().await?)
        })
    })
}

/// The same under a lock.
pub fn shedlock<DB: Statements>(pool: &Pool<DB>) -> Once<DB>
where
    for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
{
    let (pool, write, now) = (pool.clone(), plain(pool), DB::NOW);
    once(move |ctx, client| {
        let (pool, write) = (pool.clone(), write.clone());
        let lock = format!(
            "UPDATE shedlock SET lock_until = {now} + 30, locked_at = {now}, locked_by = 'bench' \
             WHERE name = {client} AND lock_until <= {now}"
        );
        let unlock = format!(
            "UPDATE shedlock SET lock_until = {now} WHERE name = {client} AND locked_by = 'bench'"
        );
        Box::pin(async move {
            sqlx::query(AssertSqlSafe(lock)).execute(&mut *pool.acquire().await?).await?;
            write(ctx, client).await?;
            sqlx::query(AssertSqlSafe(unlock)).execute(&mut *pool.acquire().await?).await?;
            Ok(())
        })
    })
}
