//! The parsers of `fence-runtime` and its macros. Depend on that crate: this one has no stable API.
//!
//! The macros check a literal and the runtime checks a value with the same function, so both get
//! the same error.

#[cfg(feature = "cron")]
pub mod cron;
#[cfg(all(test, feature = "cron"))]
mod cron_tests;
pub mod duration;
#[cfg(test)]
mod duration_tests;
pub mod start;
#[cfg(feature = "cron")]
pub mod zone;
#[cfg(all(test, feature = "cron"))]
mod zone_tests;

/// A value from an environment file often keeps its quotes, as with `docker run --env-file`.
fn is_quoted(text: &str) -> bool {
    text.trim_start().starts_with(['"', '\''])
}

const QUOTED: &str = "has quotation marks in its value: remove the quotes";
