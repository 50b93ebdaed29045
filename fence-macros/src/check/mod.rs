//! Checks that reject unfenced writes at compile time.

pub(crate) mod body;
pub(crate) mod period;
pub(crate) mod pool_writes;
pub(crate) mod raw_handles;
pub(crate) mod sealed_pools;
pub(crate) mod warnings;
