// The job: it sends each row of the outbox to a payment provider, and then deletes the row.

use std::time::Duration;

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;
use tokio::time::timeout;

use super::Provider;

/// The idempotency key is random, because `id` is not safe for that. SQLite without AUTOINCREMENT
/// reuses the IDs of deleted rows, and any database reuses IDs after a restore. The provider would
/// drop such a new payment as a repeat.
pub(crate) const TABLES: &str = "
    CREATE TABLE outbox (
        id integer PRIMARY KEY,
        idempotency_key varchar(36) NOT NULL DEFAULT (hex(randomblob(16))) UNIQUE,
        cents bigint NOT NULL)";

/// There is no cursor, because a row with a lower ID can commit later.
const NEXT: &str = "SELECT idempotency_key, cents FROM outbox ORDER BY id LIMIT 1";
const DELETE: &str = "DELETE FROM outbox WHERE idempotency_key = $1";

#[fenced_job(lease = "outbox:relay")]
pub(crate) async fn relay(ctx: &FenceCtx<Sqlite>, provider: &Provider) -> anyhow::Result<()> {
    while !ctx.is_stopping() {
        if !pay_next(ctx, provider).await? {
            let _ = timeout(Duration::from_secs(1), ctx.stopping()).await;
        }
    }
    Ok(())
}

/// Sends a payment, then deletes its row. A failure between the two causes a second request with
/// the same key. Returns false if the outbox is empty.
pub(crate) async fn pay_next(ctx: &FenceCtx<Sqlite>, provider: &Provider) -> anyhow::Result<bool> {
    let mut read = ctx.read().await?;
    let next: Option<(String, i64)> = sqlx::query_as(NEXT).fetch_optional(read.executor()).await?;
    read.close().await?;
    let Some((key, cents)) = next else { return Ok(false) };

    provider.pay(&key, cents).await?;

    // The service may have deleted the row during the call, so no row count is expected.
    let delete = sqlx::query(DELETE).bind(key);
    ctx.transaction(async |tx| delete.execute(tx.executor()).await).await?;
    Ok(true)
}
