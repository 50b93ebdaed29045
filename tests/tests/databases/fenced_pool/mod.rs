//! The fenced pool: `fenced_pool = true`, `ctx.fenced_pool()` and `ctx.attach_sql()`.
//!
//! *A* is the old owner, and *B* takes over. `race` drives ATTACH and DRAIN on single sessions.
//!
//! The test binary `old_pool` in `tests/drivers` also runs the modules that use a `Service`, on the
//! pool of sqlx 0.8.

#[cfg(feature = "servers")]
mod closing;
#[cfg(feature = "servers")]
mod completions;
#[cfg(feature = "servers")]
mod control;
#[cfg(feature = "servers")]
mod cost;
#[cfg(feature = "servers")]
mod direct;
#[cfg(feature = "servers")]
mod explored;
#[cfg(feature = "servers")]
mod failures;
#[cfg(feature = "servers")]
mod helpers;
#[cfg(feature = "servers")]
mod hooks;
#[cfg(feature = "servers")]
mod interruptions;
#[cfg(feature = "servers")]
mod last_writes;
#[cfg(feature = "servers")]
mod logins;
#[cfg(feature = "servers")]
mod markers;
#[cfg(feature = "servers")]
mod mixed_jobs;
#[cfg(feature = "servers")]
mod neighbors;
#[cfg(feature = "servers")]
mod operators;
#[cfg(feature = "servers")]
mod outages;
#[cfg(feature = "servers")]
mod paused_clock;
#[cfg(all(unix, feature = "servers"))]
mod processes;
#[cfg(feature = "servers")]
mod progress;
#[cfg(feature = "servers")]
mod race;
mod refusals;
#[cfg(feature = "servers")]
mod tasks;
#[cfg(feature = "servers")]
mod verdicts;

#[cfg(feature = "servers")]
use {service::*, support::*, version::*};

#[cfg(feature = "servers")]
mod service;
#[cfg(feature = "servers")]
mod support;
#[cfg(feature = "servers")]
mod version;
