//! A test needs the lease type that the write asks for, as a job does.

use fence_runtime::{Error, Fence, FencedTx, Lease, testing};
use sqlx::Sqlite;

#[derive(Lease)]
#[lease(name = "ui:payouts")]
struct Payouts;

async fn pay(_: &mut FencedTx<'_, Sqlite, Payouts>) -> Result<(), Error> {
    Ok(())
}

async fn test(fence: &Fence<Sqlite>) -> Result<(), Error> {
    testing::transaction(fence, testing::lease("ui:other"), async |tx| pay(tx).await).await
}

fn main() {}

// Correction:
//- testing::transaction(fence, testing::lease("ui:other"), async |tx| pay(tx).await).await
//+ testing::transaction(fence, Payouts, async |tx| pay(tx).await).await
