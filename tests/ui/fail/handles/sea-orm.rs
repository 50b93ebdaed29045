//! SeaORM's connections, as parameters and as fields.

use std::sync::Arc;

use fence_runtime::{FenceCtx, fenced_job};
use sea_orm::{ActiveModelBehavior, ConnectionTrait, DatabaseConnection, DbErr, EntityTrait};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:connection")]
async fn connection(_ctx: &FenceCtx<Sqlite>, _db: Arc<DatabaseConnection>) -> Result<(), DbErr> {
    Ok(())
}

#[fenced_job(lease = "ui:transaction")]
async fn nested(_ctx: &FenceCtx<Sqlite>, _db: &sea_orm::DatabaseTransaction) -> Result<(), DbErr> {
    Ok(())
}

#[fenced_job(lease = "ui:generic")]
async fn generic(_ctx: &FenceCtx<Sqlite>, _db: &impl ConnectionTrait) -> Result<(), DbErr> {
    Ok(())
}

struct Billing {
    db: Arc<DatabaseConnection>,
}

impl Billing {
    #[fenced_job(lease = "ui:field")]
    async fn field<A>(&self, _ctx: &FenceCtx<Sqlite>, model: A) -> Result<(), DbErr>
    where
        A: ActiveModelBehavior + Send,
    {
        model.delete(&*self.db).await?;
        A::Entity::delete_many().exec(self.db.as_ref()).await?;
        self.db.execute_unprepared("DELETE FROM bills").await?;
        Ok(())
    }
}

fn main() {}
