//! Clocks that step, time zones that differ, years beyond 32-bit seconds. The database's clock
//! decides who may start. The fencing token decides who may finish, whatever the clocks do.

mod steps;
#[cfg(feature = "servers")]
mod worker;
#[cfg(feature = "servers")]
mod years;
#[cfg(feature = "servers")]
mod zones;

/// The lease of every test.
const LEASE: &str = "admin:reconciliation";
