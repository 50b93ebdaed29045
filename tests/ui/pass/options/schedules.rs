//! The options for schedules and retries. These cases compile without the feature `cron`.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", every = "1d")]
async fn without_the_feature(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", every = "1d")]
async fn cron_and_every(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", once = "a")]
async fn cron_and_once(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", every = "1d", offset = "3h")]
async fn cron_and_offset(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", every = "1d")]
async fn cron_template(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", every = "1d")]
async fn cron_of_self(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", every = "1d")]
async fn zone_of_every(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", every = "1d", catch_up = 3)]
async fn no_schedule(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", every = "1d", catch_up = 100, max_attempts = 1)]
async fn out_of_range(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", every = "1d", catch_up = 3, backoff = "30s", name = "a")]
async fn wrong_types(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", backoff = "30s..1h")]
async fn reversed_backoff(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", backoff = "1s", name = "a")]
async fn empty_values(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", backoff = "1s", max_attempts = 2)]
async fn no_retry(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", name = "bill")]
async fn name_template(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

fn main() {}
