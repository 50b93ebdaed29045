//! The same as a result.

use fence_runtime::{Error, FenceCtx, FencedTx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:transaction-returned")]
async fn job<'a>(
    ctx: &FenceCtx<Sqlite>,
    name: &'a str,
) -> Result<(FencedTx<'a, Sqlite>, &'a str), Error> {
    let tx = ctx.begin().await?;
    Ok((tx, name))
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FenceCtx, FencedTx, fenced_job};
//+ use fence_runtime::{Error, FenceCtx, FenceToken, fenced_job};

//- -> Result<(FencedTx<'a, Sqlite>, &'a str), Error>
//+ -> Result<(FenceToken, &'a str), Error>

//-     Ok((tx, name))
//+     let token = tx.fence_token();
//+     tx.commit().await?;
//+     Ok((token, name))
