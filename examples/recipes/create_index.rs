// Builds an index on PostgreSQL, in a way that a retry or a stale owner may repeat.

use sqlx::{PgPool, query_scalar, raw_sql};

pub async fn create_index(pool: &PgPool) -> sqlx::Result<()> {
    // An interrupted build leaves an invalid index, which IF NOT EXISTS would keep.
    let find = "SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass('events_kind')";
    if query_scalar(find).fetch_optional(pool).await? == Some(false) {
        raw_sql("DROP INDEX CONCURRENTLY IF EXISTS events_kind").execute(pool).await?;
    }
    let create = "CREATE INDEX CONCURRENTLY IF NOT EXISTS events_kind ON events (kind)";
    raw_sql(create).execute(pool).await?;
    Ok(())
}
