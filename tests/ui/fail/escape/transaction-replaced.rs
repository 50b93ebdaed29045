//! Two terminal writes of two leases cannot change places.

use fence_runtime::{Error, FencedTx, Written};
use sqlx::Sqlite;

async fn finish(
    tx: &mut FencedTx<'_, Sqlite>,
    other: &mut FencedTx<'_, Sqlite>,
) -> Result<Written, Error> {
    std::mem::swap(tx, other);
    tx.terminal(sqlx::query("DELETE FROM runs")).await
}

fn main() {}

// Correction:
//- std::mem::swap(tx, other);
//+ let _ = other;
