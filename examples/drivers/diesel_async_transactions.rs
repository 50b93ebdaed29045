// Fenced transactions with diesel-async 0.10. It needs Diesel 2, diesel-async's features `deadpool`
// and `postgres`, and fence's features `diesel-async`, `migrate` and `steps`.

use diesel::{sql_query, sql_types::BigInt};
use diesel_async::pooled_connection::{AsyncDieselConnectionManager, deadpool};
use diesel_async::{AsyncPgConnection, RunQueryDsl};
use fence_runtime::sqlx::{PgPool, Postgres};
use fence_runtime::{DriverTx, Fence, FenceCtx, Fenced, Written, fenced_job, terminal_write};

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
    let fence =
        Fence::builder(PgPool::connect_lazy(url)?).schema("fence").migrate().build().await?;
    let separator = if url.contains('?') { '&' } else { '?' };
    let read_only = format!("{url}{separator}options=-c%20default_transaction_read_only%3Don");
    let pool = Pool::builder(AsyncDieselConnectionManager::new(read_only)).build()?;
    Ok((fence, Fenced::new(pool)))
}
