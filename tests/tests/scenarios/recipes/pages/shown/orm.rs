// From `fence-runtime/docs/api/FencedTx.orm.md`, with the entities that it leaves to the reader.

use fence_runtime::{Error, Fence, FenceCtx, fenced_job};
use sea_orm::{ActiveValue::Set, entity::prelude::*};
use sqlx::Postgres;

mod invoice {
    use sea_orm::entity::prelude::*;

    #[derive(Clone, Debug, DeriveEntityModel)]
    #[sea_orm(table_name = "invoices")]
    pub struct Model { #[sea_orm(primary_key)] pub id: i64, pub tenant: i64, pub cents: i64 }
    #[derive(Clone, Copy, Debug, EnumIter, DeriveRelation)]
    pub enum Relation {}
    impl ActiveModelBehavior for ActiveModel {}
}

mod usage {
    use sea_orm::entity::prelude::*;

    #[derive(Clone, Debug, DeriveEntityModel)]
    #[sea_orm(table_name = "usage")]
    pub struct Model {
        #[sea_orm(primary_key)]
        pub id: i64,
        pub tenant: i64,
        pub month: String,
        pub cents: i64,
        pub billed_in: Option<String>,
    }
    #[derive(Clone, Copy, Debug, EnumIter, DeriveRelation)]
    pub enum Relation {}
    impl ActiveModelBehavior for ActiveModel {}
}

#[fenced_job(lease = "tenant:{tenant}:billing", once = "{month}")]
async fn bill(ctx: &FenceCtx<Postgres>, tenant: i64, month: &str) -> Result<(), DbErr> {
    let mark = usage::Entity::update_many()
        .col_expr(usage::Column::BilledIn, Expr::value(month))
        .filter(usage::Column::BilledIn.is_null())
        .filter(usage::Column::Tenant.eq(tenant))
        .filter(usage::Column::Month.lte(month)); // such as "2027-03"
    ctx.complete(async |tx| {
        let marked = mark.exec_with_returning(tx.orm()).await?;
        let cents = Set(marked.iter().map(|row| row.cents).sum());
        let new = invoice::ActiveModel { tenant: Set(tenant), cents, ..Default::default() };
        tx.terminal_orm(invoice::Entity::insert(new)).await?;
        Ok(())
    })
    .await
}

async fn start(db: &DatabaseConnection) -> Result<Fence<Postgres>, Error> {
    Fence::builder(db.get_postgres_connection_pool().clone()).migrate().build().await
}
