//! The recipe for SeaORM 1, whose `set_schema_search_path` is a connect hook of the service.

#![deny(deprecated)]

#[path = "../checks.rs"]
mod checks;

use checks::{Observer, WRITE, after_takeover};
use sea_orm::{ConnectOptions, ConnectionTrait, Database, DbErr, TransactionTrait};

fence_tests_pages::include_example!("other_drivers#seaorm-1");

async fn end_trials(orm: &DatabaseConnection) -> Result<(), DbErr> {
    // Only the hook's search path has this table.
    orm.execute_unprepared("SELECT FROM tenants").await?;
    orm.execute_unprepared(WRITE).await?;
    let held = orm.begin().await?;
    let orm = orm.clone();
    let writes = async move {
        let has_written = held.execute_unprepared(WRITE).await.is_ok();
        [has_written, orm.execute_unprepared(WRITE).await.is_ok()]
    };
    after_takeover(writes).await;
    Ok(())
}

#[fenced_job(lease = "ledger:opening", once = "open")]
async fn open_ledger(ctx: &FenceCtx<Postgres>, orm: DatabaseConnection) -> anyhow::Result<()> {
    ctx.complete_guarded(async |guard| {
        let tx = orm.begin().await?;
        tx.execute_unprepared(guard.sql()).await?;
        tx.execute_unprepared("INSERT INTO ledger VALUES (1000)").await?;
        anyhow::Ok(tx.commit().await?)
    })
    .await
}

/// The manual advises a guard for a write that must happen once.
async fn assert_a_guard_is_fenced(orm: &DatabaseConnection, url: &str) {
    orm.execute_unprepared("CREATE TABLE app.ledger (cents int)").await.unwrap();
    let fence = Fence::builder(sqlx09::PgPool::connect_lazy(url).unwrap()).build().await.unwrap();
    let setup = async || Ok(orm.execute_unprepared("DELETE FROM ledger").await.map(drop)?);
    fence_runtime::testing::assert_fenced(&fence, setup, || open_ledger(orm.clone())).await;

    setup().await.unwrap();
    fence.run(open_ledger(orm.clone())).await.unwrap();
    assert!(fence.run(open_ledger(orm.clone())).await.unwrap_err().is_done());
    assert_eq!(orm.execute_unprepared("DELETE FROM ledger").await.unwrap().rows_affected(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_recipe_is_fenced() {
    let url = std::env::var("DATABASE_URL").unwrap();
    let observer = Observer::new(&url).await;
    let mut options = ConnectOptions::new(&url);
    options.set_schema_search_path("app,public");
    let orm = Database::connect(options).await.unwrap();
    orm.execute_unprepared("CREATE SCHEMA app; CREATE TABLE app.tenants ()").await.unwrap();

    observer.assert_starts(start(&orm, &url)).await;
    let db = Fenced::new(orm.get_postgres_connection_pool().clone());
    observer.assert_fenced(|| trials(db.clone())).await;
    assert_a_guard_is_fenced(&orm, &url).await;
}
