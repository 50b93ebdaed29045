// Sends each reminder at most once, through a provider that cannot detect a repeat. `Mailer` is
// your client. The table is
// `reminders (id bigserial PRIMARY KEY, address text, status text DEFAULT 'open')`.
//
// A row stays `claimed` if a crash or an error has left its outcome unknown. Alert on such rows,
// and set them back to `open` if the provider has no such mail. To cancel a reminder, change its
// status only `WHERE status = 'open'`.

use std::sync::Arc;

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{Postgres, query, query_as};

const CLAIM: &str = "
    UPDATE reminders SET status = 'claimed'
    WHERE id = (SELECT id FROM reminders WHERE status = 'open' ORDER BY id LIMIT 1 FOR UPDATE)
    RETURNING id, address";

#[fenced_job(lease = "reminders", every = "1m", progress_timeout = "5m")]
async fn remind(ctx: &FenceCtx<Postgres>, mailer: Arc<Mailer>) -> anyhow::Result<()> {
    // A deploy stops it between two rows, and the next run continues.
    while !ctx.is_stopping() {
        // The claim commits before the call, so no successor can send this row again.
        let claim = query_as::<_, (i64, String)>(CLAIM);
        let claimed = ctx.transaction(async |tx| claim.fetch_optional(tx.executor()).await);
        let Some((id, address)) = claimed.await? else { break };
        mailer.send(&address).await?;
        ctx.execute(query("UPDATE reminders SET status = 'sent' WHERE id = $1").bind(id)).await?;
    }
    Ok(())
}
