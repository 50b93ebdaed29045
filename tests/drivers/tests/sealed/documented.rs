//! The manual's recipes for `ctx.on` and for a guard, word for word.

use fence_runtime::testing::assert_fenced;
use fence_tests::servers::{PostgresDb, TestDb};
use fence_tests_drivers::pools;

use crate::{assert_has, payout::payout};

fence_tests::conformance! { on postgres: they_are_fenced_and_write_once, their_pools_are_read_only }

#[test]
fn they_are_those_of_the_manual() {
    let page = include_str!("../../../../fence-runtime/docs/other_drivers.md");
    let page = page.split("\n## ").find(|it| it.starts_with("Transactions on PostgreSQL")).unwrap();
    let guarded = include_str!("../../../../fence-runtime/docs/api/FenceCtx.guarded.md");
    let page = [page, guarded].concat();
    let examples = page.split("```rust,ignore\n").skip(1).filter_map(|it| it.split("```").next());
    let examples = Vec::from_iter(examples);
    assert_eq!(examples.len(), 4);
    for example in examples {
        assert!(include_str!("documented.rs").contains(example), "{example}");
    }
}

async fn they_are_fenced_and_write_once(db: PostgresDb) {
    db.sql("CREATE TABLE ledger (id bigint, cents bigint);
            CREATE TABLE orders AS SELECT 7 AS id, 200 AS cents, false AS booked").await;
    let (fence, diesel) = start(db.url()).await.unwrap();
    let sqlx = sqlx_pool(db.url()).unwrap();
    let clients = clients(db.url()).unwrap();
    let setup = async || {
        db.sql("DELETE FROM ledger; UPDATE orders SET booked = false").await;
        Ok(())
    };
    assert_fenced(&fence, setup, || sale(diesel.clone(), 7)).await;
    assert_fenced(&fence, setup, || fee(sqlx.clone(), 7)).await;
    the_fee_is_fenced(sqlx::PgPool::connect_lazy(db.url()).unwrap()).await.unwrap();
    assert_fenced(&fence, setup, || bonus(clients.clone(), 7)).await;
    assert_fenced(&fence, setup, || open_ledger(db.url().into())).await;

    setup().await.unwrap();
    fence.run(sale(diesel, 7)).await.unwrap();
    fence.run(fee(sqlx, 7)).await.unwrap();
    fence.run(bonus(clients, 7)).await.unwrap();
    fence.run(open_ledger(db.url().into())).await.unwrap();
    assert_eq!(db.int("SELECT sum(cents)::bigint FROM ledger").await, 1000 + 200 - 30 + 5);
}

async fn their_pools_are_read_only(db: PostgresDb) {
    let (fence, diesel) = start(db.url()).await.unwrap();
    macro_rules! escape {
        ($driver:ident, $ctx:ident, $db:expr) => {
            let db = $db;
            let escaped = $ctx.on(&db).transaction(async |tx| {
                pools::$driver::send(tx.connection(), "COMMIT; CREATE TABLE escaped ()").await
            });
            assert_has(escaped.await, "read-only transaction");
        };
    }
    let url = db.url();
    let job = payout(|ctx, _| Box::pin(async move {
        escape!(diesel_async, ctx, diesel);
        escape!(sqlx08, ctx, sqlx_pool(url)?);
        escape!(deadpool_postgres, ctx, clients(url)?);
        Ok(())
    }));
    // A job with a work key could open no transaction after its first COMMIT.
    let job = job.with_work(fence_runtime::Work::unnamed());
    assert!(fence.run(job).await.unwrap_err().is_unknown());
}

use diesel::{sql_query, sql_types::BigInt};
use diesel_async::{AsyncPgConnection, RunQueryDsl};
use diesel_async::pooled_connection::{AsyncDieselConnectionManager, deadpool};
use fence_runtime::{DriverTx, Fence, FenceCtx, Fenced, Written, fenced_job, terminal_write};
use fence_runtime::sqlx::{PgPool, Postgres};

type Pool = deadpool::Pool<AsyncPgConnection>;

/// An ordinary Diesel function.
async fn book(conn: &mut AsyncPgConnection, id: i64) -> anyhow::Result<()> {
    let insert = sql_query("INSERT INTO ledger SELECT id, cents FROM orders WHERE id = $1");
    insert.bind::<BigInt, _>(id).execute(conn).await?;
    Ok(())
}

/// Only a fenced transaction can call this one.
#[terminal_write]
async fn mark_booked(tx: &mut DriverTx<'_, Pool>, id: i64) -> anyhow::Result<Written> {
    let update = sql_query("UPDATE orders SET booked = true WHERE id = $1 AND NOT booked");
    let rows = update.bind::<BigInt, _>(id).execute(tx.connection()).await?;
    Ok(tx.written(rows)?) // no row is an error
}

#[fenced_job(lease = "order:{id}", once = "book")]
async fn sale(ctx: &FenceCtx<Postgres>, db: Fenced<Pool>, id: i64) -> anyhow::Result<()> {
    ctx.on(&db).step("book", async |tx| book(tx.connection(), id).await).await?;
    ctx.on(&db).complete(async |tx| mark_booked(tx, id).await).await?;
    Ok(())
}

async fn start(url: &str) -> anyhow::Result<(Fence<Postgres>, Fenced<Pool>)> {
    let fence = Fence::builder(PgPool::connect_lazy(url)?).schema("fence").migrate().build().await?;
    let separator = if url.contains('?') { '&' } else { '?' };
    let read_only = format!("{url}{separator}options=-c%20default_transaction_read_only%3Don");
    let pool = Pool::builder(AsyncDieselConnectionManager::new(read_only)).build()?;
    Ok((fence, Fenced::new(pool)))
}

fn sqlx_pool(url: &str) -> anyhow::Result<Fenced<sqlx::PgPool>> {
    let options: sqlx::postgres::PgConnectOptions = url.parse()?;
    let options = options.options([("default_transaction_read_only", "on")]);
    Ok(Fenced::new(sqlx::PgPool::connect_lazy_with(options)))
}

#[fenced_job(lease = "fee:{id}", once = "book")]
async fn fee(ctx: &FenceCtx<Postgres>, db: Fenced<sqlx::PgPool>, id: i64) -> anyhow::Result<()> {
    ctx.on(&db).complete(async |tx| {
        let insert = sqlx::query("INSERT INTO ledger VALUES ($1, -30)").bind(id);
        insert.execute(tx.connection()).await?;
        Ok(())
    }).await
}

type Clients = deadpool_postgres::Pool;

fn clients(url: &str) -> anyhow::Result<Fenced<Clients>> {
    let mut config: tokio_postgres::Config = url.parse()?;
    config.options("-c default_transaction_read_only=on");
    let manager = deadpool_postgres::Manager::new(config, tokio_postgres::NoTls);
    Ok(Fenced::new(Clients::builder(manager).build()?))
}

#[fenced_job(lease = "bonus:{id}", once = "book")]
async fn bonus(ctx: &FenceCtx<Postgres>, db: Fenced<Clients>, id: i64) -> anyhow::Result<()> {
    ctx.on(&db).complete(async |tx| {
        tx.connection().execute("INSERT INTO ledger VALUES ($1, 5)", &[&id]).await?;
        Ok(())
    }).await
}

use diesel::{Connection, PgConnection, connection::SimpleConnection};

#[fenced_job(lease = "ledger:opening", once = "open")]
async fn open_ledger(ctx: &FenceCtx<Postgres>, url: String) -> anyhow::Result<()> {
    ctx.complete_guarded(async |guard| {
        let guard = guard.sql().to_owned();
        tokio::task::spawn_blocking(move || {
            let mut conn = PgConnection::establish(&url)?; // or take one from your pool
            conn.build_transaction().read_write().run(|conn| {
                conn.batch_execute(&guard)?; // fails if the lease is lost
                conn.batch_execute("INSERT INTO ledger VALUES (0, 1000)")?;
                Ok(())
            })
        }).await?
    }).await
}

async fn the_fee_is_fenced(pool: sqlx::PgPool) -> anyhow::Result<()> {
    let url = sqlx::ConnectOptions::to_url_lossy(&*pool.connect_options()).to_string();
    let fence_pool = fence_runtime::sqlx::PgPool::connect_lazy(&url)?;
    let fence = Fence::builder(fence_pool).schema("fence").migrate().build().await?;
    let db = Fenced::new(pool.clone());
    let setup = async || {
        sqlx::query("DELETE FROM ledger").execute(&pool).await?;
        Ok(())
    };
    fence_runtime::testing::assert_fenced(&fence, setup, || fee(db.clone(), 7)).await;
    fence.shutdown(std::time::Duration::ZERO).await; // so that sqlx can drop the database
    Ok(())
}
