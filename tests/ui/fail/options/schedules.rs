//! The options for schedules and retries. These cases compile without the feature `cron`.

use fence_runtime::{Error, FenceCtx, fenced_job};
use sqlx::Sqlite;

#[fenced_job(lease = "ui:options", cron = "@daily")]
async fn without_the_feature(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", cron = "@daily", every = "1d")]
async fn cron_and_every(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", cron = "@daily", once = "a")]
async fn cron_and_once(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", cron = "@daily", offset = "3h")]
async fn cron_and_offset(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", cron = "{schedule}")]
async fn cron_template(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", cron = self.cron, tz = zone()?)]
async fn cron_of_self(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", every = "1d", tz = "Europe/Berlin")]
async fn zone_of_every(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", tz = "UTC", catch_up = 3)]
async fn no_schedule(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", every = "1d", catch_up = 101, max_attempts = 0)]
async fn out_of_range(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", every = "1d", catch_up = 3d, backoff = 30, name = a)]
async fn wrong_types(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", backoff = "1h..30s")]
async fn reversed_backoff(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", backoff = "0s", name = "")]
async fn empty_values(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", backoff = "1s", max_attempts = 1)]
async fn no_retry(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

#[fenced_job(lease = "ui:options", name = "bill:{tenant}")]
async fn name_template(_ctx: &FenceCtx<Sqlite>) -> Result<(), Error> {
    Ok(())
}

fn main() {}

// Correction:
//- #[fenced_job(lease = "ui:options", cron = "@daily")]
//+ #[fenced_job(lease = "ui:options", every = "1d")]

//- #[fenced_job(lease = "ui:options", cron = "@daily", every = "1d")]
//+ #[fenced_job(lease = "ui:options", every = "1d")]

//- #[fenced_job(lease = "ui:options", cron = "@daily", once = "a")]
//+ #[fenced_job(lease = "ui:options", once = "a")]

//- #[fenced_job(lease = "ui:options", cron = "@daily", offset = "3h")]
//+ #[fenced_job(lease = "ui:options", every = "1d", offset = "3h")]

//- #[fenced_job(lease = "ui:options", cron = "{schedule}")]
//+ #[fenced_job(lease = "ui:options", every = "1d")]

//- #[fenced_job(lease = "ui:options", cron = self.cron, tz = zone()?)]
//+ #[fenced_job(lease = "ui:options", every = "1d")]

//- #[fenced_job(lease = "ui:options", every = "1d", tz = "Europe/Berlin")]
//+ #[fenced_job(lease = "ui:options", every = "1d")]

//- #[fenced_job(lease = "ui:options", tz = "UTC", catch_up = 3)]
//+ #[fenced_job(lease = "ui:options", every = "1d", catch_up = 3)]

//- #[fenced_job(lease = "ui:options", every = "1d", catch_up = 101, max_attempts = 0)]
//+ #[fenced_job(lease = "ui:options", every = "1d", catch_up = 100, max_attempts = 1)]

//- #[fenced_job(lease = "ui:options", every = "1d", catch_up = 3d, backoff = 30, name = a)]
//+ #[fenced_job(lease = "ui:options", every = "1d", catch_up = 3, backoff = "30s", name = "a")]

//- #[fenced_job(lease = "ui:options", backoff = "1h..30s")]
//+ #[fenced_job(lease = "ui:options", backoff = "30s..1h")]

//- #[fenced_job(lease = "ui:options", backoff = "0s", name = "")]
//+ #[fenced_job(lease = "ui:options", backoff = "1s", name = "a")]

//- #[fenced_job(lease = "ui:options", backoff = "1s", max_attempts = 1)]
//+ #[fenced_job(lease = "ui:options", backoff = "1s", max_attempts = 2)]

//- #[fenced_job(lease = "ui:options", name = "bill:{tenant}")]
//+ #[fenced_job(lease = "ui:options", name = "bill")]
