//! A placeholder of the lease's template is written with `Display`.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

pub struct Tenant(pub i64);

#[fenced_job(lease = "tenant:{tenant}:billing")]
async fn bill(ctx: &FenceCtx<Sqlite>, tenant: Tenant) -> Result<(), Error> {
    let _ = tenant.0;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- pub struct Tenant(pub i64);
//+ pub struct Tenant(pub i64);
//+
//+ impl std::fmt::Display for Tenant {
//+     fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
//+         self.0.fmt(f)
//+     }
//+ }
