//! Whole runs of a job.

pub(crate) mod cancel;
pub(crate) mod conformance;
pub(crate) mod long_text;
pub(crate) mod methods;
pub(crate) mod once;
pub(crate) mod pruning;
mod repeat;
#[cfg(feature = "servers")]
pub(crate) mod revoke_wait;
#[cfg(feature = "servers")]
pub(crate) mod round_trips;
mod schedule_options;
pub(crate) mod shutdown;
pub(crate) mod start;
mod stop_token;
