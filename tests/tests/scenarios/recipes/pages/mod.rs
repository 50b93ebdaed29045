//! Runs the examples of the manual, the API pages and `examples/recipes`, each on the database
//! that it is written for.

#[cfg(feature = "servers")]
mod calls;
#[cfg(feature = "servers")]
mod claim_and_send;
#[cfg(feature = "servers")]
mod collector;
#[cfg(feature = "servers")]
mod fenced_pool;
#[cfg(feature = "servers")]
mod heavy_jobs;
#[cfg(feature = "servers")]
mod newsletter;
#[cfg(feature = "servers")]
mod once;
mod operator;
#[cfg(feature = "servers")]
mod payments;
#[cfg(feature = "servers")]
mod period;
#[cfg(feature = "servers")]
mod poller;
#[cfg(feature = "servers")]
mod readme;
#[cfg(feature = "servers")]
mod saved_plan;
mod scheduled;
#[cfg(feature = "servers")]
mod sweep;
