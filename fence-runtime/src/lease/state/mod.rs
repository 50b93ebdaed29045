//! State that all handles of one fence, or all parts of one run, share.

pub(crate) mod active_run;
#[cfg(feature = "testing")]
pub(crate) mod injector;
pub(crate) mod job_names;
pub(crate) mod lease_query;
pub(crate) mod lease_registry;
#[cfg(test)]
mod lease_registry_tests;
pub(crate) mod name_cache;
pub(crate) mod own_holder;
pub(crate) mod pruning;
pub(crate) mod shared;
#[cfg(feature = "testing")]
pub(crate) mod step_path;
pub(crate) mod stop_signal;
pub(crate) mod ticket;
pub(crate) mod workers;
