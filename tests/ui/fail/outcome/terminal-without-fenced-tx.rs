//! A terminal write is given the transaction that the token guards.

use fence_runtime::{Error, Written, terminal_write};

struct Store;

#[terminal_write]
async fn finish(tx: &mut Store) -> Result<Written, Error> {
    let _ = tx;
    unreachable!()
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, Written, terminal_write};
//-
//- struct Store;
//+ use fence_runtime::{Error, FencedTx, Written, terminal_write};

//- async fn finish(tx: &mut Store) -> Result<Written, Error> {
//-     let _ = tx;
//-     unreachable!()
//+ async fn finish(tx: &mut FencedTx<'_, sqlx::Sqlite>) -> Result<Written, Error> {
//+     tx.terminal(sqlx::query("DELETE FROM runs")).await
