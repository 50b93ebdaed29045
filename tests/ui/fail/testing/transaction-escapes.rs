//! The transaction of a test cannot outlive its lease.

use fence_runtime::{Error, Fence, testing};
use sqlx::Sqlite;

async fn test(fence: &Fence<Sqlite>) -> Result<(), Error> {
    let mut kept = Vec::new();
    testing::transaction(fence, testing::lease("ui:escapes"), async |tx| {
        kept.push(tx.connection());
        Ok(())
    })
    .await
}

fn main() {}

// Correction:
//- kept.push(tx.connection());
//+ kept.push(tx.fence_token());
