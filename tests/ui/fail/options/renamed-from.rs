//! Former names that no job can have had.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", every = "1d", renamed_from = bill)]
async fn without_quotes(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", renamed_from = ["bill", "", "bill"])]
async fn in_a_list(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", renamed_from = [])]
async fn empty_list(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", renamed_from = "charge")]
async fn charge(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", every = "1d", renamed_from = bill)]
//+ #[fenced_job(lease = "ui:options", every = "1d", renamed_from = "bill")]

//- #[fenced_job(lease = "ui:options", renamed_from = ["bill", "", "bill"])]
//+ #[fenced_job(lease = "ui:options", renamed_from = ["bill", "invoice"])]

//- #[fenced_job(lease = "ui:options", renamed_from = [])]
//+ #[fenced_job(lease = "ui:options", renamed_from = ["bill"])]

//- #[fenced_job(lease = "ui:options", renamed_from = "charge")]
//+ #[fenced_job(lease = "ui:options", name = "billing", renamed_from = "charge")]
