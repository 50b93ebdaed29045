//! The fenced pool: `fenced_pool = true`, `ctx.fenced_pool()` and `ctx.attach_sql()`.
//!
//! *A* is the old owner, and *B* takes over. `race` drives ATTACH and DRAIN on single sessions.

#[cfg(feature = "servers")]
mod closing;
#[cfg(feature = "servers")]
mod control;
#[cfg(feature = "servers")]
mod cost;
#[cfg(feature = "servers")]
mod failures;
#[cfg(feature = "servers")]
mod helpers;
#[cfg(feature = "servers")]
mod hooks;
#[cfg(feature = "servers")]
mod markers;
#[cfg(feature = "servers")]
mod operators;
#[cfg(all(unix, feature = "servers"))]
mod processes;
#[cfg(feature = "servers")]
mod race;
mod refusals;
#[cfg(feature = "servers")]
mod verdicts;

#[cfg(feature = "servers")]
use support::*;

#[cfg(feature = "servers")]
mod support;
