//! A handler marks an invoice as paid, in a transaction of the pool.

use fence_consumer::{AppState, PayoutError, mark_paid};

async fn handler(state: &AppState, invoice: i64) -> Result<(), PayoutError> {
    let mut tx = state.fence.unfenced("").begin().await?;
    mark_paid(&mut tx, invoice, "cash").await?;
    tx.commit().await?;
    Ok(())
}

fn main() {}
