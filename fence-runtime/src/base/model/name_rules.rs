//! Validates lease names, work keys, job names and step names.

use std::borrow::Cow;

use crate::base::{
    error::{Error, ErrorKind},
    text::quoted,
};

/// The longest lease name, in bytes of UTF-8.
// The migrations and `fence-macros/src/names.rs` have this limit too.
pub const MAX_NAME_BYTES: usize = 190;

/// The longest job name. The migrations and `fence-macros` have this limit too.
pub(super) const MAX_JOB_BYTES: usize = 100;

pub(crate) fn check_job(name: &str) -> Result<(), Error> {
    broken_rule(name, MAX_JOB_BYTES)
        .map_or(Ok(()), |rule| Err(invalid("job name", name, &format!(" {rule}"))))
}

/// Follows the messages that a job meets if it has a step for each row.
pub(crate) const ROW_ADVICE: &str =
    "To make one call per row, see `fence_runtime::manual::side_effects`";

#[cfg(feature = "steps")]
pub(crate) fn check_step(name: &str) -> Result<(), Error> {
    broken_rule(name, MAX_NAME_BYTES)
        .map_or(Ok(()), |rule| Err(invalid("step name", name, &format!(" {rule}. {ROW_ADVICE}"))))
}

/// Validates a lease name or a work key. The error calls it `what`.
pub(super) fn checked(what: &str, name: Cow<'static, str>) -> Result<Cow<'static, str>, Error> {
    match broken_rule(&name, MAX_NAME_BYTES) {
        None => Ok(name),
        Some(rule) => Err(invalid(what, &name, &format!(" {rule}"))),
    }
}

pub(super) fn invalid(what: &str, name: &str, why: &str) -> Error {
    Error::new(ErrorKind::Config, format!("{what} {}{why}", quoted(name, MAX_NAME_BYTES)))
}

fn broken_rule(name: &str, max_bytes: usize) -> Option<String> {
    if name.is_empty() {
        return Some("is empty: it needs at least one character".into());
    }
    if name.len() > max_bytes {
        return Some(format!("has {} bytes: at most {max_bytes} are allowed", name.len()));
    }
    if let Some(c) = name.chars().find(|c| c.is_control()) {
        return Some(format!("contains the control character {c:?}: remove it"));
    }
    if name.trim() != name {
        return Some("begins or ends with white space: remove it".into());
    }
    None
}
