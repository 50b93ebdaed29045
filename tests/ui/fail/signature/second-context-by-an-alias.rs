//! Another run's context, by an alias of a reference.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Postgres;

type Outer<'a> = &'a FenceCtx<Postgres>;

#[fenced_job(lease = "ui:second-context-by-an-alias")]
async fn job(ctx: &FenceCtx<Postgres>, outer: Outer<'_>) -> Result<(), Error> {
    outer.execute(sqlx::query("UPDATE runs SET status = 'done'")).await?;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- type Outer<'a> = &'a FenceCtx<Postgres>;
//+ type Outer<'a> = &'a str;

//- outer.execute(sqlx::query("UPDATE runs SET status = 'done'")).await?;
//+ ctx.execute(sqlx::query("UPDATE runs SET status = $1").bind(outer)).await?;
