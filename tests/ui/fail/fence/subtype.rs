//! Of two leases one may be a subtype of the other: they are two all the same.

use std::marker::PhantomData;

use fence_runtime::{Error, FenceCtx, FencedTx, Lease, Written, fenced_job, terminal_write};
use sqlx::Sqlite;

#[derive(Lease)]
#[lease(name = "ui:subtype")]
struct Of<T: Send + Sync + 'static>(PhantomData<T>);

type Reconciliation = Of<for<'a> fn(&'a ())>;
type Billing = Of<fn(&'static ())>;

#[terminal_write]
async fn finish(tx: &mut FencedTx<'_, Sqlite, Billing>) -> Result<Written, Error> {
    tx.terminal(sqlx::query("UPDATE runs SET status = 'done'")).await
}

#[fenced_job(lease = Of(PhantomData))]
async fn job(ctx: &FenceCtx<Sqlite, Reconciliation>) -> Result<(), Error> {
    let mut tx: FencedTx<'_, Sqlite, Billing> = ctx.begin().await?;
    finish(&mut tx).await?;
    tx.commit().await
}

fn main() {}

// Correction:
//- ctx: &FenceCtx<Sqlite, Reconciliation>
//+ ctx: &FenceCtx<Sqlite, Billing>
