//! Runs the `fence` command against real databases: `cargo test --workspace --test cli`.

mod actions;
mod cancel;
mod cron;
mod dismissal;
mod doctor;
mod incident;
mod on_call;
mod reading;
mod setup;
mod support;
