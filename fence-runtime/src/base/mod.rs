//! Plain values and rules: text, errors, limits, names, options and telemetry.
//!
//! This layer does no I/O, and uses no other.

pub(crate) mod error;
pub(crate) mod limits;
pub(crate) mod model;
pub(crate) mod order;
pub(crate) mod telemetry;
pub(crate) mod text;
