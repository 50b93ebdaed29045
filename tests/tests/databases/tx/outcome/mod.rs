//! A fenced transaction ends committed, rolled back or unknown, and `run` must never report the
//! wrong one.

mod dropped;
mod failover;
mod in_doubt;
mod pool;
mod refused;
mod runtimes;
mod text;
mod unanswered;
mod unknown;

/// The lease of every test.
const LEASE: &str = "admin:reconciliation";
