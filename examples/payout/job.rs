// The job: it debits a payout, has the bank transfer it, and records the bank's answer.

use std::time::Duration;

use anyhow::Result;
use fence_runtime::{FenceCtx, fenced_job};
use serde::{Deserialize, Serialize};
use sqlx::{Sqlite, SqlitePool, query, query_scalar};
use tokio::time::timeout;

use super::Bank;

/// The bank's key derives from the lease's name, which therefore has a random `reference`. After a
/// restore, a new payout can get the `id` of a lost one, and the bank would take it for a repeat.
pub(crate) const TABLES: &str = "
    CREATE TABLE payouts (
        id integer PRIMARY KEY AUTOINCREMENT,
        reference text NOT NULL UNIQUE DEFAULT (hex(randomblob(16))),
        cents int,
        created_at int NOT NULL DEFAULT (unixepoch()),
        outcome text);
    CREATE TABLE ledger (payout int, cents int)";
const DEBIT: &str =
    "INSERT INTO ledger SELECT id, -cents FROM payouts WHERE reference = $1 RETURNING -cents";
const REFUND: &str = "INSERT INTO ledger SELECT id, $2 FROM payouts WHERE reference = $1";
const SETTLE: &str = "UPDATE payouts SET outcome = $2 WHERE reference = $1";
const TIMEOUT: Duration = Duration::from_secs(15);

/// The bank's answer. An error of the bank means that the outcome is unknown.
#[derive(Clone, Copy)]
pub(crate) enum Transfer {
    Final(Outcome),
    /// Accepted, but the bank may take days to pay or refuse it.
    Pending,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) enum Outcome {
    Paid,
    /// A final decline. An HTTP 409 or 429 is an error, because the bank may still pay.
    Refused,
}

/// The cap of `backoff` is also how long a transfer may be pending before fence reports it.
#[fenced_job(
    lease = "payout:{reference}",
    once = "pay",
    ttl = "2s",
    backoff = "1s..7d",
    max_attempts = 15
)]
pub(crate) async fn pay_out(ctx: &FenceCtx<Sqlite>, bank: Bank, reference: String) -> Result<()> {
    let debit = query_scalar(DEBIT).bind(&reference);
    let cents: i64 =
        ctx.step("debit", async |tx| anyhow::Ok(debit.fetch_one(tx.executor()).await?)).await?;

    let outcome =
        ctx.effect("transfer", async |key| match transfer(ctx, &bank, key, cents).await? {
            Transfer::Final(outcome) => anyhow::Ok(outcome),
            Transfer::Pending => Err(ctx.postpone(Duration::from_secs(3600)).into()),
        });
    let outcome = outcome.await?;

    ctx.complete(async |tx| {
        let outcome = match outcome {
            Outcome::Paid => "paid",
            Outcome::Refused => {
                tx.terminal(query(REFUND).bind(&reference).bind(cents)).await?;
                "refused"
            }
        };
        tx.terminal(query(SETTLE).bind(&reference).bind(outcome)).await
    })
    .await?;
    Ok(())
}

/// An earlier attempt may have paid, and the bank may no longer detect a repeat by its key. So the
/// transfer is looked up first.
async fn transfer(ctx: &FenceCtx<Sqlite>, bank: &Bank, key: &str, cents: i64) -> Result<Transfer> {
    if let Some(earlier) = timeout(TIMEOUT, bank.find(key)).await?? {
        return Ok(earlier);
    }
    // If the lease was lost during the lookup, a successor may have paid since.
    ctx.check().await?;
    timeout(TIMEOUT, bank.transfer(key, cents)).await?
}

/// fence stores no arguments. The service's own table says what is open. Alert on its oldest row,
/// as the manual's payment recipe does: fence does not report work that an operator has cancelled.
pub(crate) async fn open_payouts(pool: SqlitePool) -> sqlx::Result<Vec<String>> {
    query_scalar("SELECT reference FROM payouts WHERE outcome IS NULL").fetch_all(&pool).await
}
