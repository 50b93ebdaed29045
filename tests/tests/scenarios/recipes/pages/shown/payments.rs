// From `fence-runtime/docs/side_effects.md`.

use std::time::Duration;

use anyhow::Result;
use fence_runtime::{Fence, FenceCtx, fenced_job};
use sqlx::{PgPool, Postgres, query, query_as, query_scalar};
use tokio::time::timeout;

#[derive(Clone, Copy, sqlx::Type)]
#[sqlx(type_name = "text", rename_all = "lowercase")]
enum Outcome {
    Paid,
    Refused,
    Cancelled,
}

const TIMEOUT: Duration = Duration::from_secs(15);
const CLAIM: &str = "
    UPDATE payments SET status = 'claimed'
    WHERE key = $1 AND status <> 'cancelled' RETURNING account, cents";

#[fenced_job(lease = "payment:{key}", once = "pay", required = true, max_attempts = 20)]
async fn pay(ctx: &FenceCtx<Postgres>, provider: Provider, key: String) -> Result<()> {
    let outcome = match timeout(TIMEOUT, provider.find(&key)).await?? {
        Some(outcome) => outcome,
        None => claim_and_charge(ctx, &provider, &key).await?,
    };
    let settle = query("UPDATE payments SET outcome = $2 WHERE key = $1").bind(&key).bind(outcome);
    ctx.complete(async |tx| tx.terminal(settle).await).await?; // if paid, book it here too
    Ok(())
}

async fn claim_and_charge(ctx: &FenceCtx<Postgres>, to: &Provider, key: &str) -> Result<Outcome> {
    // The claim is fenced, so a run that lost its lease during the lookup charges nothing.
    let claim = query_as::<_, (String, i64)>(CLAIM).bind(key);
    match ctx.transaction(async |tx| claim.fetch_optional(tx.executor()).await).await? {
        Some((account, cents)) => timeout(TIMEOUT, to.charge(key, &account, cents)).await?,
        None => Ok(Outcome::Cancelled),
    }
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

fn start(fence: &Fence<Postgres>, pool: PgPool, provider: Provider) {
    let list = move || unsettled(pool.clone());
    let scheduler = fence.scheduler().each(list, move |key| pay(provider.clone(), key));
    scheduler.reload_interval(Duration::from_secs(10)).spawn();
}
