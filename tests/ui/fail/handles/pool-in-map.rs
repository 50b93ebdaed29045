//! A pool for each tenant.

use fence_runtime::{Error, FenceCtx, fenced_job};
use std::{collections::HashMap, sync::Arc};

use sqlx::{PgPool, Postgres};

#[fenced_job(lease = "ui:pool-in-map")]
async fn job(ctx: &FenceCtx<Postgres>, arg: &HashMap<i64, Arc<PgPool>>) -> Result<(), Error> {
    let _ = arg;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- arg: &HashMap<i64, Arc<PgPool>>
//+ arg: &HashMap<i64, Arc<str>>
