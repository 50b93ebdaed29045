//! It writes, but under another lease than the one that the job names.

use fence_runtime::{
    Error, FenceCtx, FencedTx, Lease, Terminal, Written, fenced_job, terminal_write,
};
use sqlx::Sqlite;

#[derive(Lease)]
#[lease(name = "ui:billing")]
struct Billing;

#[fenced_job(lease = "ui:reconciliation")]
async fn job(ctx: &FenceCtx<Sqlite>, billing: &FenceCtx<Sqlite, Billing>) -> Result<(), Error> {
    billing.execute(sqlx::query("UPDATE bills SET sent = 1")).await?;
    ctx.check().await.map(drop)
}

#[terminal_write]
async fn by_another(
    tx: &mut FencedTx<'_, Sqlite>,
    other: &mut FencedTx<'_, Sqlite, Billing>,
) -> Result<Written, Error> {
    let _ = tx;
    other.terminal(sqlx::query("DELETE FROM runs")).await
}

#[terminal_write]
async fn begun_elsewhere(
    tx: &mut FencedTx<'_, Sqlite>,
    write: Option<Terminal<'_, Sqlite>>,
) -> Result<Written, Error> {
    match write {
        Some(write) => write.await,
        None => tx.terminal(sqlx::query("DELETE FROM runs")).await,
    }
}

fn main() {}

// Correction:
//- Error, FenceCtx, FencedTx, Lease, Terminal, Written
//+ Error, Fence, FenceCtx, FencedTx, Lease, Written

//- async fn job(ctx: &FenceCtx<Sqlite>, billing: &FenceCtx<Sqlite, Billing>) -> Result<(), Error> {
//-     billing.execute(sqlx::query("UPDATE bills SET sent = 1")).await?;
//-     ctx.check().await.map(drop)
//+ async fn job(ctx: &FenceCtx<Sqlite>, fence: &Fence<Sqlite>) -> anyhow::Result<()> {
//+     fence.run(bill()).await?;
//+     Ok(ctx.check().await.map(drop)?)
//+ }
//+
//+ #[fenced_job(lease = Billing)]
//+ async fn bill(ctx: &FenceCtx<Sqlite, Billing>) -> Result<(), Error> {
//+     ctx.execute(sqlx::query("UPDATE bills SET sent = 1")).await.map(drop)

//- async fn by_another(
//-     tx: &mut FencedTx<'_, Sqlite>,
//-     other: &mut FencedTx<'_, Sqlite, Billing>,
//- ) -> Result<Written, Error> {
//-     let _ = tx;
//-     other.terminal(sqlx::query("DELETE FROM runs")).await
//+ async fn by_another(tx: &mut FencedTx<'_, Sqlite, Billing>) -> Result<Written, Error> {
//+     tx.terminal(sqlx::query("DELETE FROM runs")).await

//- write: Option<Terminal<'_, Sqlite>>,
//+ write: Option<&'static str>,

//-     match write {
//-         Some(write) => write.await,
//-         None => tx.terminal(sqlx::query("DELETE FROM runs")).await,
//-     }
//+     tx.terminal(sqlx::query(write.unwrap_or("DELETE FROM runs"))).await
