use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres, query_scalar, raw_sql};

pub struct Maintenance {
    pub pool: PgPool,
}

impl Maintenance {
    async fn vacuum(&self) -> sqlx::Result<()> {
        raw_sql("VACUUM (ANALYZE) events").execute(&self.pool).await?;
        Ok(())
    }

    async fn create_index(&self) -> sqlx::Result<()> {
        // An interrupted build leaves an invalid index, which IF NOT EXISTS would keep.
        let find = "SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('events_kind')";
        if query_scalar(find).fetch_optional(&self.pool).await? == Some(false) {
            raw_sql("DROP INDEX CONCURRENTLY IF EXISTS events_kind").execute(&self.pool).await?;
        }
        let create = "CREATE INDEX CONCURRENTLY IF NOT EXISTS events_kind ON events (kind)";
        raw_sql(create).execute(&self.pool).await?;
        Ok(())
    }
}

#[fenced_job(lease = "events:maintenance", every = "1d")]
pub async fn maintain(ctx: &FenceCtx<Postgres>, maintenance: &Maintenance) -> anyhow::Result<()> {
    maintenance.vacuum().await?;
    ctx.check().await?; // a run that has lost its lease starts nothing more
    maintenance.create_index().await?;
    Ok(())
}
