// A job that runs its DDL outside its fenced transaction, as `transactions.md` advises.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{MySql, MySqlPool, query};

pub struct Archive {
    pub pool: MySqlPool,
}

impl Archive {
    async fn create(&self) -> sqlx::Result<()> {
        query("CREATE TABLE IF NOT EXISTS archive LIKE events").execute(&self.pool).await.map(drop)
    }

    async fn analyze(&self) -> sqlx::Result<()> {
        query("ANALYZE TABLE archive").execute(&self.pool).await.map(drop)
    }
}

#[fenced_job(lease = "events:archive", every = "1d")]
pub async fn archive_events(ctx: &FenceCtx<MySql>, archive: &Archive) -> sqlx::Result<()> {
    archive.create().await?;
    ctx.step("move", async |tx| {
        query("INSERT INTO archive SELECT * FROM events FOR UPDATE").execute(tx.executor()).await?;
        // Only the copied rows: another connection may have inserted more meanwhile.
        query("DELETE events FROM events JOIN archive USING (id)").execute(tx.executor()).await?;
        sqlx::Result::<()>::Ok(())
    })
    .await?;
    archive.analyze().await
}
