//! Fenced transactions, reads and terminal writes.

pub(crate) mod admission;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod executor;
pub(crate) mod fenced;
mod follow_up;
#[cfg(feature = "postgres")]
pub(crate) mod guard;
pub(crate) mod lifecycle;
#[cfg(feature = "query-macros")]
mod mapped_query;
#[cfg(feature = "postgres")]
pub(crate) mod on_driver;
#[cfg(feature = "sea-orm")]
pub(crate) mod orm;
mod outcome;
pub(crate) mod read;
pub(crate) mod receipts;
pub(crate) mod returning;
mod screen;
pub(crate) mod silence;
pub(crate) mod terminal_write;
mod transaction;
