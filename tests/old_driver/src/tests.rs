//! What the page states about its examples. `pool` is the pool of the service's handlers.

use std::time::{Duration, Instant};

use anyhow::Result;
use fence_runtime::{
    Fence, FenceCtx, fenced_job,
    testing::{assert_fenced, explore, occurrence},
};
use sea_orm::{ActiveModelTrait, DatabaseConnection, EntityTrait, Set};
use sqlx::{ConnectOptions, Executor, MySqlPool};
use sqlx09::MySql;

use crate::{bill, start};

const ADDRESS: &str = "SELECT address FROM customers";
const RELOCATE: &str = "UPDATE customers SET address = concat(address, '!')";

async fn reset(pool: &MySqlPool) -> Result<(), sqlx::error::BoxDynError> {
    pool.execute(include_str!("reset.sql")).await?;
    Ok(())
}

async fn service(pool: &MySqlPool) -> (Fence<MySql>, MySqlPool) {
    reset(pool).await.unwrap();
    start(pool.connect_options().to_url_lossy().as_str()).await.unwrap()
}

async fn invoices(pool: &MySqlPool) -> Vec<i64> {
    sqlx::query_scalar("SELECT cents FROM invoices ORDER BY cents").fetch_all(pool).await.unwrap()
}

async fn order(pool: &MySqlPool, cents: i64, time: &str) -> Result<()> {
    let time: chrono::DateTime<chrono::Utc> = time.parse()?;
    let insert = sqlx::query("INSERT INTO orders (customer, cents, booked_at) VALUES (7, ?, ?)");
    insert.bind(cents).bind(time).execute(pool).await?;
    Ok(())
}

#[sqlx::test]
async fn every_fault_ends_with_one_invoice(pool: MySqlPool) {
    let (fence, reads) = service(&pool).await;
    let check = async || {
        assert_eq!(invoices(&pool).await, [100]);
        Ok(())
    };
    explore(&fence, async || reset(&pool).await, || bill(reads.clone(), 7), check).await.unwrap();
}

#[sqlx::test]
async fn orders_of_concurrent_handlers_are_billed_once(pool: MySqlPool) -> Result<()> {
    let (fence, reads) = service(&pool).await;
    // Both versions must store a time alike, to the microsecond.
    order(&pool, 20, "2020-01-01T23:59:59.999999Z").await?;
    order(&pool, 4000, "2020-01-02T00:00:00Z").await?;

    let mut handler = pool.begin().await?;
    handler.execute("UPDATE orders SET cents = 300 WHERE id = 1 AND invoice IS NULL").await?;
    let commit_during_the_job = async {
        let marking = "SELECT 1 FROM information_schema.PROCESSLIST
                       WHERE db = database() AND info LIKE 'UPDATE orders SET invoice%'";
        let deadline = Instant::now() + Duration::from_secs(300);
        // MySQL fails this query while another test's statement is not valid UTF-8.
        while !matches!(pool.fetch_optional(marking).await, Ok(Some(_))) {
            assert!(Instant::now() < deadline, "the job did not wait for the handler");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        anyhow::Ok(handler.commit().await?)
    };
    let run = async |day| anyhow::Ok(fence.run(occurrence(bill(reads.clone(), 7), day)).await?);
    _ = tokio::try_join!(run("2020-01-02"), commit_during_the_job)?;
    assert_eq!(invoices(&pool).await, [320]);

    order(&pool, 5, "2020-01-01T13:00:00Z").await?;
    run("2020-01-03").await?;
    assert_eq!(invoices(&pool).await, [320, 4005]);
    Ok(())
}

#[fenced_job(lease = "unfenced", once = "relocate")]
async fn write_through(ctx: &FenceCtx<MySql>, old: MySqlPool) -> Result<()> {
    ctx.complete(async |_| Ok(old.execute(RELOCATE).await.map(drop)?)).await
}

#[sqlx::test]
#[should_panic = "an unfenced write changed table"]
async fn assert_fenced_finds_a_write_through_the_old_pool(pool: MySqlPool) {
    let (fence, _) = service(&pool).await;
    assert_fenced(&fence, async || Ok(()), || write_through(pool.clone())).await;
}

#[sqlx::test]
async fn the_read_only_pool_rejects_writes(pool: MySqlPool) -> Result<()> {
    let (fence, reads) = service(&pool).await;
    let error = fence.run(write_through(reads.clone())).await.unwrap_err();
    assert!(format!("{error:?}").contains("READ ONLY"), "{error:?}");
    let error = reads.begin().await?.execute(RELOCATE).await.unwrap_err();
    assert!(error.to_string().contains("READ ONLY"), "{error}");
    Ok(())
}

#[fenced_job(lease = "checked", once = "relocate")]
async fn relocate(ctx: &FenceCtx<MySql>, reads: MySqlPool) -> Result<()> {
    let read = || sqlx::query_scalar::<_, String>(ADDRESS).fetch_one(&reads);
    ctx.complete(async |tx| {
        writes::relocate(tx.executor(), 7, "Oak Street").await?;
        assert_eq!(writes::address(tx.executor(), 7).await?, "Oak Street");
        assert_eq!(read().await?, "Elm Street");
        anyhow::Ok(())
    })
    .await?;
    assert_eq!(read().await?, "Oak Street");
    Ok(())
}

#[sqlx::test]
async fn the_old_pool_sees_a_write_of_query_macros_after_the_commit(pool: MySqlPool) {
    let (fence, reads) = service(&pool).await;
    fence.run(relocate(reads)).await.unwrap();
}

mod customer {
    use sea_orm::entity::prelude::*;

    #[derive(Clone, Debug, DeriveEntityModel)]
    #[sea_orm(table_name = "customers")]
    pub struct Model {
        #[sea_orm(primary_key)]
        pub id: i64,
        pub address: String,
    }

    #[derive(Debug, DeriveRelation, EnumIter)]
    pub enum Relation {}

    impl ActiveModelBehavior for ActiveModel {}
}

#[fenced_job(lease = "orm", once = "welcome")]
async fn welcome(ctx: &FenceCtx<MySql>, orm: &DatabaseConnection) -> Result<()> {
    let customer = customer::Entity::find_by_id(7).one(orm).await?.unwrap();
    let add = sqlx09::query("INSERT INTO invoices VALUES ('first', ?, 1)").bind(customer.address);
    ctx.complete(async |tx| tx.terminal(add).await).await?;
    Ok(())
}

#[sqlx::test]
async fn sea_orm_reads_and_cannot_write(pool: MySqlPool) {
    let (fence, reads) = service(&pool).await;
    let orm = DatabaseConnection::from(reads);
    fence.run(welcome(&orm)).await.unwrap();
    assert_eq!(invoices(&pool).await, [1]);

    let moved = customer::ActiveModel { id: Set(7), address: Set("Oak Street".into()) };
    let error = moved.update(&orm).await.unwrap_err();
    assert!(error.to_string().contains("READ ONLY"), "{error}");
}

/// MySQL has cached no login of a new user, so it asks fence for the password itself.
async fn bill_as_a_new_user(pool: &MySqlPool, ssl_mode: &str) -> Result<()> {
    reset(pool).await.unwrap();
    let user = uuid::Uuid::new_v4().simple().to_string();
    let options = (*pool.connect_options()).clone();
    let database = options.get_database().unwrap();
    pool.execute(&*format!("CREATE USER '{user}' IDENTIFIED BY '{user}'")).await?;
    pool.execute(&*format!("GRANT ALL ON `{database}`.* TO '{user}'")).await?;
    let url = options.username(&user).password(&user).ssl_mode(ssl_mode.parse()?).to_url_lossy();
    let run = async {
        let (fence, reads) = start(url.as_str()).await?;
        anyhow::Ok(fence.run(bill(reads, 7)).await?)
    };
    let result = run.await;
    pool.execute(&*format!("DROP USER '{user}'")).await?;
    result?;
    assert_eq!(invoices(pool).await, [100]);
    Ok(())
}

/// MariaDB before 11.4 needs a configured certificate for this.
#[sqlx::test]
async fn a_first_login_works_with_tls(pool: MySqlPool) -> Result<()> {
    bill_as_a_new_user(&pool, "required").await
}

#[sqlx::test]
async fn a_first_login_works_without_tls(pool: MySqlPool) -> Result<()> {
    bill_as_a_new_user(&pool, "disabled").await
}
