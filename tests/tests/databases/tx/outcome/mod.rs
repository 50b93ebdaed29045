//! A fenced transaction ends committed, rolled back or unknown, and `run` must never report the
//! wrong one.

mod dropped;
#[cfg(feature = "servers")]
mod failover;
#[cfg(feature = "servers")]
mod in_doubt;
mod pool;
mod refused;
mod runtimes;
#[cfg(feature = "servers")]
mod text;
#[cfg(feature = "servers")]
mod unanswered;
mod unknown;

/// The lease of every test.
const LEASE: &str = "admin:reconciliation";
