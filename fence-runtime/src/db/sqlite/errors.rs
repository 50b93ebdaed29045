//! What SQLite's error codes mean here.

use super::{
    super::{Errors, has_raised},
    Lite,
};

const BUSY: i32 = 5;
const CANNOT_OPEN: i32 = 14;

impl Errors for Lite {
    fn is_contention(&self, error: &sqlx::Error) -> bool {
        is_busy(error)
    }

    fn is_missing_table(&self, error: &sqlx::Error) -> bool {
        has_raised(error, "no such table")
    }

    fn advice(&self, error: &sqlx::Error) -> Option<&'static str> {
        match code_of(error)? {
            BUSY => Some(
                "another transaction held the file for longer than `busy_timeout`. If it belongs \
                 to this job, write through its `tx` or after it; otherwise keep it short or raise \
                 the timeout",
            ),
            CANNOT_OPEN if is_out_of_descriptors() => Some(
                "this process has reached its limit of open files. Raise the limit, for example \
                 with `ulimit -n`",
            ),
            CANNOT_OPEN => Some(
                "the file or its directory is missing or not accessible. To create the file, set \
                 `create_if_missing(true)` in the connect options, or `?mode=rwc` in the URL",
            ),
            _ => None,
        }
    }
}

/// SQLite's error does not say why a file could not be opened. A connection needs three
/// descriptors, and two pipes take four. Opening the database itself is no safe test, because
/// closing it again would release this process's locks on it.
fn is_out_of_descriptors() -> bool {
    [std::io::pipe(), std::io::pipe()].iter().any(Result::is_err)
}

/// SQLite's primary result code, of which the others are extended forms.
fn code_of(error: &sqlx::Error) -> Option<i32> {
    let code = error.as_database_error()?.code()?.parse::<i32>().ok()?;
    Some(code & 0xff)
}

/// Another connection has the file locked.
pub(super) fn is_busy(error: &sqlx::Error) -> bool {
    code_of(error) == Some(BUSY)
}

/// COMMIT or ROLLBACK where no transaction is open.
pub(super) fn is_outside(error: &sqlx::Error) -> bool {
    has_raised(error, "no transaction is active")
}
