//! The time limits that the server enforces in a fenced transaction, and that none of them reaches
//! the next user of the connection.

#[cfg(feature = "servers")]
mod ends;
mod leaks;

/// The lease of every test.
const LEASE: &str = "admin:reconciliation";
