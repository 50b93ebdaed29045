//! Fenced transactions and their outcomes.

pub(crate) mod complete;
pub(crate) mod control;
pub(crate) mod escape;
mod failed_completion;
pub(crate) mod limits;
pub(crate) mod maintenance;
pub(crate) mod orm;
pub(crate) mod outcome;
pub(crate) mod query_macros;
pub(crate) mod race;
pub(crate) mod receipts;
pub(crate) mod returning;
#[cfg(feature = "servers")]
pub(crate) mod upsert;
#[cfg(feature = "servers")]
mod upsert_rewriting;
#[cfg(feature = "servers")]
mod wrong_binds;
