// The job: it converts prices from euros to cents, while the service inserts and deletes prices.
// Start it when every replica of the service writes cents, and sets `unit` with each `amount`.

use fence_runtime::{FenceCtx, fenced_job};
use sqlx::{Sqlite, query, query_scalar};

use super::Id;

const LAST_ID: &str = "SELECT id FROM prices ORDER BY id DESC LIMIT 1";
const FIRST_PAGE: &str = "SELECT id FROM prices WHERE id <= $1 ORDER BY id LIMIT 100";
const NEXT_PAGE: &str = "SELECT id FROM prices WHERE id > $1 AND id <= $2 ORDER BY id LIMIT 100";
/// `unit` protects the rows that the service has written in cents, whatever their IDs are.
const CONVERT: &str = "
    UPDATE prices SET amount = amount * 100, unit = 'cent'
    WHERE id >= $1 AND id <= $2 AND unit = 'euro'";

#[fenced_job(lease = "backfill:prices", once = "to-cents", wait = "1m")]
pub(crate) async fn convert_prices(ctx: &FenceCtx<Sqlite>) -> anyhow::Result<()> {
    // Without a bound, the job would follow new rows for as long as the service inserts them.
    let last_id = query_scalar(LAST_ID);
    let bound: Option<Id> =
        ctx.step("bound", async |tx| last_id.fetch_optional(tx.executor()).await).await?;
    let Some(bound) = &bound else { return Ok(()) };

    ctx.batches("convert", None, async |tx, after: Option<Id>| {
        let select = match after {
            None => query_scalar(FIRST_PAGE).bind(bound),
            Some(after) => query_scalar(NEXT_PAGE).bind(after).bind(bound),
        };
        let mut page: Vec<Id> = select.fetch_all(tx.executor()).await?;
        if page.is_empty() {
            return anyhow::Ok(None);
        }
        query(CONVERT).bind(page.first()).bind(page.last()).execute(tx.executor()).await?;
        // The last row in the database's order, which can differ from Rust's.
        let cursor = page.pop();
        Ok(Some(cursor))
    })
    .await?;
    Ok(())
}
