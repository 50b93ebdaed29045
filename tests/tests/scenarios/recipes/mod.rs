//! Runs the jobs that users copy from the README, the manual and the examples, beside a service
//! that keeps writing. Each test compares the service's rows with the job's results.

// Some functions and imports serve only the tests on servers.
#![cfg_attr(not(feature = "servers"), allow(dead_code, unused_imports))]

mod backfill;
#[path = "../../simulation/clock.rs"]
mod clock;
mod closing;
mod delivery;
mod dialect;
mod forgetful;
mod handler;
mod hasty_tokio;
mod interruption;
mod jobs;
mod marking;
mod pages;
mod payout;
mod provider;
mod service;
