//! `fail/options/renamed-from.rs`, mended.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", every = "1d", renamed_from = "bill")]
async fn without_quotes(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", renamed_from = ["bill", "invoice"])]
async fn in_a_list(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", renamed_from = ["bill"])]
async fn empty_list(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", name = "billing", renamed_from = "charge")]
async fn charge(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

fn main() {}
