//! The lease is asked for before the job begins.

use fence_runtime::{Error, FenceCtx, Lease, fenced_job};
use sqlx::Sqlite;

#[derive(Lease)]
#[lease(name = "tenant:{0}")]
struct Tenant(i64);

#[fenced_job(lease = Tenant(tenant.parse()?))]
async fn job(ctx: &FenceCtx<Sqlite, Tenant>, tenant: &str) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

#[fenced_job(lease = Tenant(look_up(tenant).await))]
async fn later(ctx: &FenceCtx<Sqlite, Tenant>, tenant: &str) -> Result<(), Error> {
    ctx.check().await.map(drop)
}

async fn look_up(_: &str) -> i64 {
    1
}

fn main() {}

// Correction:
//- #[fenced_job(lease = Tenant(tenant.parse()?))]
//- async fn job(ctx: &FenceCtx<Sqlite, Tenant>, tenant: &str) -> Result<(), Error> {
//+ #[fenced_job(lease = Tenant(*tenant))]
//+ async fn job(ctx: &FenceCtx<Sqlite, Tenant>, tenant: i64) -> Result<(), Error> {

//- #[fenced_job(lease = Tenant(look_up(tenant).await))]
//- async fn later(ctx: &FenceCtx<Sqlite, Tenant>, tenant: &str) -> Result<(), Error> {
//+ #[fenced_job(lease = Tenant(*tenant))]
//+ async fn later(ctx: &FenceCtx<Sqlite, Tenant>, tenant: i64) -> Result<(), Error> {
