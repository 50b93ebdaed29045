//! Each call of the context, and the code that does the same on a plain pool.

use sqlx::Pool;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Call {
    Check,
    Progress,
    Read,
    Execute,
    Transaction,
    Begin,
    Step,
    Batches,
    Effect,
    FencedPool,
}

impl Call {
    pub const ALL: [Self; 10] = [
        Self::Check,
        Self::Progress,
        Self::Read,
        Self::Execute,
        Self::Transaction,
        Self::Begin,
        Self::Step,
        Self::Batches,
        Self::Effect,
        Self::FencedPool,
    ];

    pub fn opens_transaction(self) -> bool {
        !matches!(self, Self::Check | Self::Progress | Self::Read)
    }
}

/// How a program reaches the database.
pub enum Way<'a, D: TestDb> {
    Plain(&'a Pool<D::Db>),
    Job(&'a Ctx<D>),
}

impl<D: TestDb> Way<'_, D> {
    /// A call that writes inserts `item` into `items`, with its session's tenant.
    pub fn call(&self, call: Call, item: usize) -> BoxFuture<'_, Result<()>> {
        let insert = format!("INSERT INTO items VALUES ({item}, {})", tenant::of_session::<D>());
        match self {
            Self::Plain(pool) => on_pool::<D>(pool, call, insert).boxed(),
            Self::Job(ctx) => in_job::<D>(ctx, call, format!("item {item}"), insert).boxed(),
        }
    }
}

async fn on_pool<D: TestDb>(pool: &Pool<D::Db>, call: Call, insert: String) -> Result<()> {
    let has_row = call.opens_transaction() && call != Call::Effect;
    let mut tx = pool.begin().await?;
    D::run(&mut tx, if has_row { &insert } else { "SELECT 1" }).await?;
    Ok(tx.commit().await?)
}

async fn in_job<D: TestDb>(ctx: &Ctx<D>, call: Call, name: String, insert: String) -> Result<()> {
    match call {
        Call::Check => _ = ctx.check().await?,
        Call::Progress => ctx.progress(&name).await?,
        Call::Read => {
            let mut read = ctx.read().await?;
            let select = format!("SELECT {}", tenant::of_session::<D>());
            assert_eq!(on::<D>(read.executor(), select).await?.int(), TENANT.get());
            read.close().await?;
        }
        Call::Execute => _ = ctx.execute(sqlx::AssertSqlSafe(insert)).await?,
        Call::Transaction => ctx.transaction(async |tx| write::<D>(tx, insert).await).await?,
        Call::Begin => {
            let mut tx = ctx.begin().await?;
            write::<D>(&mut tx, insert).await?;
            tx.commit().await?;
        }
        Call::Step => ctx.step(name, async |tx| write::<D>(tx, insert).await).await?,
        Call::Batches => {
            ctx.batches(name, 0, async move |tx, _| write::<D>(tx, insert).await.map(|()| None))
                .await?;
        }
        Call::Effect => ctx.effect(name, async |_| anyhow::Ok(())).await?,
        Call::FencedPool => on_pool::<D>(&ctx.fenced_pool().await?, call, insert).await?,
    }
    Ok(())
}
