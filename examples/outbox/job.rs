// The job: it sends each row of the outbox to a message broker, and then deletes the row.

use std::time::Duration;

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;
use tokio::time::timeout;

use super::{Broker, PublishError};

/// The idempotency key is random, because `id` is not safe for that. SQLite without AUTOINCREMENT
/// reuses the IDs of deleted rows, and any database reuses IDs after a restore. The broker would
/// drop such a new event as a repeat.
///
/// Never change a row: the broker may already have published it. A refused row stays in the table,
/// so alert on `refusal`, and insert a new row for the corrected event.
pub(crate) const TABLES: &str = "
    CREATE TABLE outbox (
        id integer PRIMARY KEY,
        idempotency_key varchar(36) NOT NULL DEFAULT (hex(randomblob(16))) UNIQUE,
        order_id bigint NOT NULL,
        refusal text)";

/// There is no cursor, because a row with a lower ID can commit later.
const NEXT: &str =
    "SELECT idempotency_key, order_id FROM outbox WHERE refusal IS NULL ORDER BY id LIMIT 1";
const DELETE: &str = "DELETE FROM outbox WHERE idempotency_key = $1";
const REFUSE: &str = "UPDATE outbox SET refusal = $1 WHERE idempotency_key = $2";

#[fenced_job(lease = "outbox:relay")]
pub(crate) async fn relay(ctx: &FenceCtx<Sqlite>, broker: &Broker) -> anyhow::Result<()> {
    while !ctx.is_stopping() {
        if !send_next(ctx, broker).await? {
            let _ = timeout(Duration::from_secs(1), ctx.stopping()).await;
        }
    }
    Ok(())
}

/// Sends an event, then deletes its row. A failure between the two causes a second request with
/// the same key. Returns false if no row is open.
async fn send_next(ctx: &FenceCtx<Sqlite>, broker: &Broker) -> anyhow::Result<bool> {
    let mut read = ctx.read().await?;
    let next: Option<(String, i64)> = sqlx::query_as(NEXT).fetch_optional(read.executor()).await?;
    read.close().await?;
    let Some((key, order)) = next else { return Ok(false) };

    let record = match timeout(Duration::from_secs(15), broker.publish(&key, order)).await? {
        Ok(()) => sqlx::query(DELETE).bind(key),
        // A retry would be refused too, and would block every later event.
        Err(PublishError::Refused(why)) => sqlx::query(REFUSE).bind(why).bind(key),
        // Later events wait for this one, also after a panic, and the failing job alerts.
        Err(PublishError::Other(error)) => return Err(error),
    };

    // The service may have deleted the row during the call, so no row count is expected.
    ctx.transaction(async |tx| record.execute(tx.executor()).await).await?;
    Ok(true)
}
