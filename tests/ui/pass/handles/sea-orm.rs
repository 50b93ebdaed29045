//! A job reads through SeaORM's connection, and writes through its transaction.

use fence_runtime::{FenceCtx, fenced_job};
use sea_orm::{ActiveModelBehavior, ConnectionTrait, DatabaseConnection, DbErr, EntityTrait};
use sqlx::Sqlite;

struct Billing {
    db: DatabaseConnection,
}

impl Billing {
    #[fenced_job(lease = "ui:field")]
    async fn field<A>(&self, ctx: &FenceCtx<Sqlite>, model: A) -> Result<(), DbErr>
    where
        A: ActiveModelBehavior + Send,
    {
        A::Entity::find().all(&self.db).await?;
        let mut tx = ctx.begin().await?;
        let db = tx.orm();
        model.delete(db).await?;
        A::Entity::delete_many().exec(db).await?;
        db.execute_unprepared("DELETE FROM bills").await?;
        Ok(tx.commit().await?)
    }
}

struct Cache;

impl Cache {
    async fn save(&self, _item: Option<u8>) {}
}

/// A method that only shares its name with SeaORM's still decides the type of its argument.
#[fenced_job(lease = "ui:inferred")]
async fn inferred(_ctx: &FenceCtx<Sqlite>, number: u8) -> Result<(), DbErr> {
    let item = Default::default();
    Cache.save(item).await;
    Cache.save(None).await;
    Cache.save(number.into()).await;
    Ok(())
}

fn main() {}
