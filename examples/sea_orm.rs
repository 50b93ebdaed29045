//! A service on SeaORM bills a month once, although its first run is taken over.
//!
//! Run it with `cargo run --example sea_orm`.

use std::time::Duration;

use fence_runtime::{Fence, FenceCtx, fenced_job};
use sea_orm::{ActiveValue::Set, ConnectionTrait, Database, DbErr, EntityTrait};
use sqlx::Sqlite;
use tokio::sync::oneshot;

const TABLE: &str = "CREATE TABLE invoices (id integer PRIMARY KEY, month text, fence_token int)";

/// The table `invoices`.
#[allow(missing_docs)]
pub mod invoice {
    use sea_orm::entity::prelude::*;

    #[derive(Clone, Debug, DeriveEntityModel)]
    #[sea_orm(table_name = "invoices")]
    pub struct Model {
        #[sea_orm(primary_key)]
        pub id: i64,
        pub month: String,
        pub fence_token: i64,
    }

    #[derive(Clone, Copy, Debug, EnumIter, DeriveRelation)]
    pub enum Relation {}

    impl ActiveModelBehavior for ActiveModel {}
}

/// Works on any SeaORM connection, as it did before the service had jobs.
async fn invoices(db: &impl ConnectionTrait) -> Result<Vec<invoice::Model>, DbErr> {
    invoice::Entity::find().all(db).await
}

#[fenced_job(lease = "billing", once = "{month}", on_lost = "signal")]
async fn bill(
    ctx: &FenceCtx<Sqlite>,
    month: &'static str,
    delay: Option<oneshot::Receiver<()>>,
) -> Result<(), DbErr> {
    if let Some(delay) = delay {
        let _ = delay.await;
    }
    let invoice = invoice::ActiveModel {
        month: Set(month.to_owned()),
        fence_token: Set(ctx.fence_token().get()),
        ..Default::default()
    };
    // The invoice and the record that this month is done commit together.
    ctx.complete(async |tx| tx.terminal_orm(invoice::Entity::insert(invoice)).await).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("billing.db");
    let db = Database::connect(format!("sqlite:{}?mode=rwc", file.display())).await?;
    db.execute_unprepared(TABLE).await?;
    let fence = Fence::builder(db.get_sqlite_connection_pool().clone()).migrate().build().await?;

    let (resume, delay) = oneshot::channel();
    let stalled = fence.start(bill("2026-01", Some(delay))).await?;
    fence.admin().revoke(&"billing".parse()?, Duration::from_secs(5), "a simulated freeze").await?;
    fence.run(bill("2026-01", None)).await?;
    drop(resume);
    println!("the stalled run is rejected: {}", stalled.await.is_err_and(|it| it.is_lost()));
    for invoice in invoices(&db).await? {
        println!("invoice {} for {}, token {}", invoice.id, invoice.month, invoice.fence_token);
    }
    Ok(())
}

#[cfg(test)]
#[sqlx::test]
async fn the_job_is_fenced(pool: sqlx::SqlitePool) -> anyhow::Result<()> {
    use fence_runtime::testing::assert_fenced;

    sqlx::raw_sql(TABLE).execute(&pool).await?;
    let fence = Fence::builder(pool).migrate().build().await?;
    assert_fenced(&fence, async || Ok(()), || bill("2026-01", None)).await;
    Ok(())
}
