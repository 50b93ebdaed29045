// Charges each row of `payments` once, on PostgreSQL. `payments.sql` has the table, and the
// manual's page "Side effects" has the rules for your handlers and operators.

use std::time::Duration;

use anyhow::{Result, bail};
use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres, query, query_as, query_scalar};
use tokio::time::timeout;

#[derive(Clone, Copy, PartialEq, sqlx::Type)]
#[sqlx(type_name = "text", rename_all = "lowercase")]
enum Outcome {
    Paid,
    /// A final decline. An HTTP 409 or 429 is an error, because the charge may still succeed.
    Refused,
    /// Accepted but not final, as a bank debit can be for days.
    Pending,
    Cancelled,
}

/// Your provider's client. An error means that the outcome is unknown.
trait Provider: Clone + Send + Sync + 'static {
    /// Sends `key` as the idempotency key, and as a reference that the provider keeps.
    fn charge(
        &self,
        key: &str,
        account: &str,
        cents: i64,
    ) -> impl Future<Output = Result<Outcome>> + Send;

    /// Must return each charge from the moment that the provider accepts it, if only as `Pending`.
    /// Otherwise a retry can charge again. At Stripe, list the account's charges: a search lags.
    fn find(
        &self,
        key: &str,
        account: &str,
    ) -> impl Future<Output = Result<Option<Outcome>>> + Send;
}

const TIMEOUT: Duration = Duration::from_secs(15);
const ACCOUNT: &str = "SELECT account FROM payments WHERE key = $1";
const CLAIM: &str = "
    UPDATE payments SET status = 'claimed'
    WHERE key = $1 AND status <> 'cancelled' RETURNING account, cents";
const WAIT: &str = "UPDATE payments SET watch_from = now() + interval '1 hour' WHERE key = $1";
const OLDEST_STUCK: &str = "
    SELECT key FROM payments
    WHERE outcome IS NULL AND watch_from < now() - interval '1 hour' ORDER BY watch_from LIMIT 1";

/// After ten failed charges, in about four hours, the payment is listed as unfinished.
/// The cap of `backoff` is also how long a charge may be pending before fence reports it.
#[fenced_job(
    lease = "payment:{key}",
    once = "pay",
    required = true,
    backoff = "30s..7d",
    max_attempts = 10
)]
async fn pay(ctx: &FenceCtx<Postgres>, provider: impl Provider, key: String) -> Result<()> {
    let outcome = match look_up(ctx, &provider, &key).await? {
        Some(outcome) => outcome,
        None => claim_and_charge(ctx, &provider, &key).await?,
    };
    if outcome == Outcome::Pending {
        ctx.transaction(async |tx| query(WAIT).bind(&key).execute(tx.executor()).await).await?;
        return Err(ctx.postpone(Duration::from_secs(3600)).into());
    }
    let settle = query("UPDATE payments SET outcome = $2 WHERE key = $1").bind(&key).bind(outcome);
    ctx.complete(async |tx| tx.terminal(settle).await).await?; // if paid, book it here too
    Ok(())
}

/// A failure uses no attempt, so the payment outlasts an outage of the provider.
async fn look_up(
    ctx: &FenceCtx<Postgres>,
    at: &impl Provider,
    key: &str,
) -> Result<Option<Outcome>> {
    let lookup = async {
        let mut read = ctx.read().await?;
        let account: Option<String> =
            query_scalar(ACCOUNT).bind(key).fetch_optional(read.executor()).await?;
        read.close().await?;
        let Some(account) = account else { return Ok(None) };
        timeout(TIMEOUT, at.find(key, &account)).await?
    };
    lookup.await.inspect_err(|_| drop(ctx.postpone(Duration::from_secs(60))))
}

async fn claim_and_charge(
    ctx: &FenceCtx<Postgres>,
    to: &impl Provider,
    key: &str,
) -> Result<Outcome> {
    // The claim is fenced, so a run that lost its lease during the lookup charges nothing.
    let claim = query_as::<_, (String, i64)>(CLAIM).bind(key);
    match ctx.transaction(async |tx| claim.fetch_optional(tx.executor()).await).await? {
        Some((account, cents)) => timeout(TIMEOUT, to.charge(key, &account, cents)).await?,
        None => Ok(Outcome::Cancelled),
    }
}

/// Fails `fence status --check` once a payment is stuck for an hour, as after `fence cancel`.
#[fenced_job(lease = "payments:watch", every = "5m")]
async fn watch(ctx: &FenceCtx<Postgres>) -> Result<()> {
    let mut read = ctx.read().await?;
    let stuck: Option<String> = query_scalar(OLDEST_STUCK).fetch_optional(read.executor()).await?;
    read.close().await?;
    if let Some(key) = stuck {
        bail!("payment {key} is not settled");
    }
    Ok(())
}

/// For request handlers. Returns false if it is too late.
async fn cancel(pool: &PgPool, key: &str) -> sqlx::Result<bool> {
    let cancel = "UPDATE payments SET status = 'cancelled'
                  WHERE key = $1 AND status = 'open' AND outcome IS NULL";
    Ok(query(cancel).bind(key).execute(pool).await?.rows_affected() == 1)
}

async fn unsettled(pool: PgPool) -> sqlx::Result<Vec<String>> {
    query_scalar("SELECT key FROM payments WHERE outcome IS NULL").fetch_all(&pool).await
}

fn start(fence: &Fence<Postgres>, pool: PgPool, provider: impl Provider) {
    let list = move || unsettled(pool.clone());
    let scheduler = fence.scheduler().each(list, move |key| pay(provider.clone(), key));
    scheduler.job(watch).reload_interval(Duration::from_secs(10)).spawn();
}
