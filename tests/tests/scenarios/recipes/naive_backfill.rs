// A control that the tests must find wrong. It has no bound, ignores the marker, and takes the
// greatest ID that its UPDATE returns as the cursor.

use fence_runtime::{Error, FenceCtx, fenced_job};

use super::Id;

#[fenced_job(lease = "backfill:prices", once = "to-cents")]
pub async fn convert_prices(ctx: &FenceCtx<sqlx::Sqlite>) -> Result<Id, Error> {
    ctx.batches("convert", Id::default(), async |tx, after: Id| {
        let convert = "UPDATE prices SET amount = amount * 100, unit = 'cent' WHERE id IN
                       (SELECT id FROM prices WHERE id > $1 ORDER BY id LIMIT 100) RETURNING id";
        let ids: Vec<Id> = sqlx::query_scalar(convert).bind(after).fetch_all(tx.executor()).await?;
        Ok(ids.into_iter().max())
    })
    .await
}
