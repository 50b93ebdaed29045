//! Runs the examples of the manual and the API pages, each on the database that it is written for.
//!
//! `shown/` has their code. The test `layout::examples` compares it with the pages.

#[cfg(feature = "servers")]
mod calls;
#[cfg(feature = "servers")]
mod collector;
#[cfg(feature = "servers")]
mod fenced_pool;
mod first_job;
#[cfg(feature = "servers")]
mod once;
mod operator;
#[cfg(feature = "servers")]
mod payments;
#[cfg(feature = "servers")]
mod readme;
mod scheduled;
#[cfg(feature = "servers")]
mod service;
