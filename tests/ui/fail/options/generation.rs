//! A generation is an `i64` expression that cannot fail.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", generation = "{version}")]
async fn quoted(_: &FenceCtx<Sqlite>, _version: i64) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", generation = version)]
async fn narrow(_: &FenceCtx<Sqlite>, version: u32) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:{version}", generation = version.parse()?)]
async fn fallible(_: &FenceCtx<Sqlite>, version: String) -> Result<(), Error> {
    Ok(())
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", generation = version)]
//+ #[fenced_job(lease = "ui:options", generation = i64::from(version))]

//- #[fenced_job(lease = "ui:options", generation = "{version}")]
//- async fn quoted(_: &FenceCtx<Sqlite>, _version: i64) -> Result<(), Error> {
//+ #[fenced_job(lease = "ui:options", generation = version)]
//+ async fn quoted(_: &FenceCtx<Sqlite>, version: i64) -> Result<(), Error> {

//- #[fenced_job(lease = "ui:{version}", generation = version.parse()?)]
//+ #[fenced_job(lease = "ui:{version}", generation = version.parse().unwrap_or(0))]
