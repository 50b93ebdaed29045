//! The examples of the manual's page `other_drivers`, word for word.

use super::{Ctx, PostgresDb, TestDb, Work, payout};

fence_tests::conformance! { on postgres: they_write_once }

#[test]
fn they_are_those_of_the_manual() {
    let page = include_str!("../../../../fence-runtime/docs/other_drivers.md");
    let examples = page.split("```rust,ignore\n").skip(1).filter_map(|it| it.split("```").next());
    let parts = Vec::from_iter(examples.flat_map(|example| example.split("\n\n")));
    assert_eq!(parts.len(), 5);
    parts.iter().for_each(|part| assert!(include_str!("documented.rs").contains(part), "{part}"));
}

async fn they_write_once(db: PostgresDb) {
    db.sql("CREATE TABLE invoices (cents bigint)").await;
    let (fence, url) = (db.fence().await, db.url());
    let manager = diesel_async::pooled_connection::AsyncDieselConnectionManager::new(url);
    fence.run(bill(Pool::builder(manager).build().unwrap())).await.unwrap();
    let job = payout(|ctx, _| Box::pin(with_sqlx(ctx, url, 20)));
    fence.run(job.with_work(Work::once("sqlx"))).await.unwrap();
    fence.run(payout(|ctx, _| Box::pin(with_tokio_postgres(ctx, url, 300)))).await.unwrap();
    assert_eq!(db.int("SELECT sum(cents)::bigint FROM invoices").await, 321);
}

async fn add_invoice<T>(conn: &mut AsyncPgConnection, _: T, _: T) -> diesel::QueryResult<()> {
    conn.batch_execute("INSERT INTO invoices VALUES (1)").await
}

use diesel_async::{AsyncConnection, AsyncPgConnection, SimpleAsyncConnection};
use fence_runtime::{FenceCtx, fenced_job, sqlx::Postgres};

type Pool = diesel_async::pooled_connection::deadpool::Pool<AsyncPgConnection>;

#[fenced_job(lease = "billing", every = "1d", required = true)]
async fn bill(ctx: &FenceCtx<Postgres>, pool: Pool) -> anyhow::Result<()> {
    let (period, mut conn) = (ctx.period()?, pool.get().await?);
    // The invoice and the record that this day is done commit together.
    ctx.complete_guarded(async |guard| {
        conn.transaction(async |conn| {
            conn.batch_execute(guard.sql()).await?; // fails if the lease is lost
            add_invoice(conn, period.previous(), period.at()).await?;
            anyhow::Ok(())
        })
        .await
    })
    .await
}

async fn with_sqlx(ctx: &Ctx, url: &str, cents: i64) -> anyhow::Result<()> {
let pool = sqlx::PgPool::connect(url).await?;
// sqlx 0.8
ctx.complete_guarded(async |guard| {
    let mut tx = pool.begin().await?;
    sqlx::Executor::execute(&mut *tx, guard.sql()).await?;
    sqlx::query("INSERT INTO invoices (cents) VALUES ($1)").bind(cents).execute(&mut *tx).await?;
    anyhow::Ok(tx.commit().await?)
})
.await?;
Ok(())
}

async fn with_tokio_postgres(ctx: &Ctx, url: &str, cents: i64) -> anyhow::Result<()> {
let (mut client, socket) = tokio_postgres::connect(url, tokio_postgres::NoTls).await?;
tokio::spawn(socket);
// tokio-postgres
ctx.complete_guarded(async |guard| {
    let tx = client.transaction().await?;
    tx.batch_execute(guard.sql()).await?;
    tx.execute("INSERT INTO invoices (cents) VALUES ($1)", &[&cents]).await?;
    anyhow::Ok(tx.commit().await?)
})
.await?;
Ok(())
}
