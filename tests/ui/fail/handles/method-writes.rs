//! A method cannot write through the pool of its service.

use fence_runtime::{Error, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
use sqlx::{Executor, Sqlite, SqlitePool, query, query_as};

struct Billing {
    pool: SqlitePool,
}

impl Billing {
    #[fenced_job(lease = "ui:handles")]
    async fn invoice(&self, ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
        let tx = ctx.begin().await?;
        let pool = &self.pool;
        query("DELETE FROM runs").execute(&self.pool).await?;
        pool.execute("UPDATE runs SET status = 'done'").await?;
        self.pool.clone().execute(query("DELETE FROM runs")).await?;
        let earlier = query("DELETE FROM runs");
        earlier.fetch_all(pool).await?;
        query_as::<_, (i64,)>("DELETE FROM runs RETURNING id").fetch_one(&self.pool).await?;
        tx.commit().await
    }

    #[terminal_write]
    async fn finish(&self, tx: &mut FencedTx<'_, Sqlite>) -> Result<Written, Error> {
        self.pool.execute("DELETE FROM runs").await?;
        tx.terminal(query("DELETE FROM runs")).await
    }
}

fn main() {}

// Correction:
//- let tx = ctx.begin().await?;
//+ let mut tx = ctx.begin().await?;

//-         query("DELETE FROM runs").execute(&self.pool).await?;
//-         pool.execute("UPDATE runs SET status = 'done'").await?;
//-         self.pool.clone().execute(query("DELETE FROM runs")).await?;
//-         let earlier = query("DELETE FROM runs");
//+         query("DELETE FROM runs").execute(tx.executor()).await?;
//+         tx.executor().execute("UPDATE runs SET status = 'done'").await?;
//+         tx.connection().execute(query("DELETE FROM runs")).await?;
//+         let earlier = query("SELECT id FROM runs");

//- query_as::<_, (i64,)>("DELETE FROM runs RETURNING id").fetch_one(&self.pool).await?;
//+ query_as::<_, (i64,)>("SELECT 1").fetch_one(&self.pool).await?;

//- self.pool.execute("DELETE FROM runs").await?;
//+ self.pool.execute("SELECT id FROM runs").await?;
