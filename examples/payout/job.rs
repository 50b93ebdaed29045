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
        outcome text);
    CREATE TABLE ledger (payout int, cents int)";
const DEBIT: &str =
    "INSERT INTO ledger SELECT id, -cents FROM payouts WHERE reference = $1 RETURNING -cents";
const REFUND: &str = "INSERT INTO ledger SELECT id, $2 FROM payouts WHERE reference = $1";
const SETTLE: &str = "UPDATE payouts SET outcome = $2 WHERE reference = $1";
const TIMEOUT: Duration = Duration::from_secs(15);

/// The bank's final answer. An error of the bank means that the outcome is unknown.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) enum Outcome {
    Paid,
    Refused,
}

#[fenced_job(
    lease = "payout:{reference}",
    once = "pay",
    ttl = "2s",
    backoff = "1s",
    max_attempts = 5
)]
pub(crate) async fn pay_out(ctx: &FenceCtx<Sqlite>, bank: Bank, reference: String) -> Result<()> {
    let debit = query_scalar(DEBIT).bind(&reference);
    let cents: i64 =
        ctx.step("debit", async |tx| anyhow::Ok(debit.fetch_one(tx.executor()).await?)).await?;

    let outcome =
        ctx.effect("transfer", async |key| transfer(ctx, &bank, key, cents).await).await?;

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
async fn transfer(ctx: &FenceCtx<Sqlite>, bank: &Bank, key: &str, cents: i64) -> Result<Outcome> {
    if let Some(outcome) = timeout(TIMEOUT, bank.find(key)).await?? {
        return Ok(outcome);
    }
    // If the lease was lost during the lookup, a successor may have paid since.
    ctx.check().await?;
    timeout(TIMEOUT, bank.transfer(key, cents)).await?
}

/// fence stores no arguments. The service's own table says what is open.
pub(crate) async fn open_payouts(pool: SqlitePool) -> sqlx::Result<Vec<String>> {
    query_scalar("SELECT reference FROM payouts WHERE outcome IS NULL").fetch_all(&pool).await
}
