// The job: it sends each row of the outbox to a payment provider, and then deletes the row.

use std::time::Duration;

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::Sqlite;
use tokio::time::timeout;

use super::{PayError, Provider};

/// The idempotency key is random, because `id` is not safe for that. SQLite without AUTOINCREMENT
/// reuses the IDs of deleted rows, and any database reuses IDs after a restore. The provider would
/// drop such a new payment as a repeat.
///
/// Never change a row's amount: the provider may already have paid it. A refused row stays in the
/// table, so alert on `refusal`, and insert a new row for the corrected payment.
pub(crate) const TABLES: &str = "
    CREATE TABLE outbox (
        id integer PRIMARY KEY,
        idempotency_key varchar(36) NOT NULL DEFAULT (hex(randomblob(16))) UNIQUE,
        cents bigint NOT NULL,
        refusal text)";

/// There is no cursor, because a row with a lower ID can commit later.
const NEXT: &str =
    "SELECT idempotency_key, cents FROM outbox WHERE refusal IS NULL ORDER BY id LIMIT 1";
const DELETE: &str = "DELETE FROM outbox WHERE idempotency_key = $1";
const REFUSE: &str = "UPDATE outbox SET refusal = $1 WHERE idempotency_key = $2";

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
/// the same key. Returns false if no row is open.
pub(crate) async fn pay_next(ctx: &FenceCtx<Sqlite>, provider: &Provider) -> anyhow::Result<bool> {
    let mut read = ctx.read().await?;
    let next: Option<(String, i64)> = sqlx::query_as(NEXT).fetch_optional(read.executor()).await?;
    read.close().await?;
    let Some((key, cents)) = next else { return Ok(false) };

    let record = match provider.pay(&key, cents).await {
        Ok(()) => sqlx::query(DELETE).bind(key),
        // A retry would be refused too, and would block every later payment.
        Err(PayError::Refused(why)) => sqlx::query(REFUSE).bind(why).bind(key),
        Err(PayError::Other(error)) => return Err(error),
    };

    // The service may have deleted the row during the call, so no row count is expected.
    ctx.transaction(async |tx| record.execute(tx.executor()).await).await?;
    Ok(true)
}
