//! Every test that needs databases, in one binary: most of the time a test waits for a server or
//! for a time limit, so many of them can run at once. Each module covers one hazard; `cargo test
//! --workspace --features servers --test databases keeper::` runs the tests of one module.

// Some functions and imports serve only the tests on servers.
#![cfg_attr(not(feature = "servers"), allow(dead_code, unused_imports))]

mod admin;
mod dashboard;
mod faults;
mod fenced_pool;
mod kit;
mod lease;
mod protect;
mod run;
mod schedule;
mod schema;
#[path = "../simulation/clock.rs"]
mod settable_clock;
#[cfg(feature = "servers")]
mod statements;
mod tx;
