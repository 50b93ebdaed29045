//! No macro sees into fields, but a team can mark its own state.

use std::sync::Arc;

use fence_runtime::{Error, FenceCtx, RawHandle, fenced_job};
use sqlx::{Sqlite, SqlitePool};

struct AppState {
    pool: SqlitePool,
}

impl RawHandle for AppState {}

#[fenced_job(lease = "ui:own-state")]
async fn job(ctx: &FenceCtx<Sqlite>, state: Arc<AppState>) -> Result<(), Error> {
    let _ = &state.pool;
    ctx.check().await.map(drop)
}

fn main() {}

// Correction:
//- use fence_runtime::{Error, FenceCtx, RawHandle, fenced_job};
//- use sqlx::{Sqlite, SqlitePool};
//+ use fence_runtime::{Error, FenceCtx, fenced_job};
//+ use sqlx::Sqlite;

//- struct AppState {
//-     pool: SqlitePool,
//+ struct Deps {
//+     bank: String,

//- impl RawHandle for AppState {}
//-
//- #[fenced_job(lease = "ui:own-state")]
//- async fn job(ctx: &FenceCtx<Sqlite>, state: Arc<AppState>) -> Result<(), Error> {
//-     let _ = &state.pool;
//+ #[fenced_job(lease = "ui:own-state")]
//+ async fn job(ctx: &FenceCtx<Sqlite>, state: Arc<Deps>) -> Result<(), Error> {
//+     let _ = &state.bank;
