//! Acquiring, renewing and releasing leases.

pub(crate) mod acquire;
pub(crate) mod clocks;
mod eviction;
pub(crate) mod generations;
pub(crate) mod keeper;
pub(crate) mod names;
#[cfg(feature = "servers")]
pub(crate) mod plans;
pub(crate) mod set_back;
pub(crate) mod turns;
pub(crate) mod waiting;
