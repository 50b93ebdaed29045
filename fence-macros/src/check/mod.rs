//! Checks that reject unfenced writes at compile time.

mod allow;
pub(crate) mod body;
pub(crate) mod lossy_calls;
pub(crate) mod own_token;
pub(crate) mod period;
pub(crate) mod pool_writes;
pub(crate) mod raw_handles;
pub(crate) mod sealed_pools;
