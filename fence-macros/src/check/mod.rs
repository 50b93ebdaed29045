//! Checks that reject unfenced writes at compile time.

pub(crate) mod body;
mod orm_calls;
pub(crate) mod pool_writes;
mod queries;
pub(crate) mod raw_handles;
pub(crate) mod sealed_pools;
pub(crate) mod warnings;
