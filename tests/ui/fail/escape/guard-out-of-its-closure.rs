//! A guard is valid only while its closure runs.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Postgres;

#[fenced_job(lease = "ui:guard-out")]
async fn job(ctx: &FenceCtx<Postgres>) -> Result<(), Error> {
    let mut kept = None;
    ctx.guarded(async |guard| {
        kept = Some(guard);
        Ok::<_, Error>(())
    })
    .await?;
    let _ = kept.map(|guard| guard.sql());
    Ok(())
}

fn main() {}

// Correction:
//-     let mut kept = None;
//-     ctx.guarded(async |guard| {
//-         kept = Some(guard);
//+     ctx.guarded(async |guard| {
//+         let _ = guard.sql();

//- let _ = kept.map(|guard| guard.sql());
