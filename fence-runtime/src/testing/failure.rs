//! The error of the test kit.

use std::fmt;

use crate::base::model::fault::{Fault, Point};

/// A scenario that failed, or that could not be tested. `Debug` prints the message, so `unwrap` and
/// `?` in a test show it. Needs the feature `testing`.
pub struct Failure {
    pub(super) job: &'static str,
    pub(super) scenario: Option<(Fault, Point)>,
    pub(super) cause: String,
}

impl Failure {
    /// The planned fault and its point. `None`: the run without a fault failed.
    #[must_use]
    pub fn scenario(&self) -> Option<(Fault, Point)> {
        self.scenario
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { job, scenario, cause } = self;
        if !job.is_empty() {
            write!(f, "job `{job}`, ")?;
        }
        match scenario {
            Some((fault, point)) => write!(f, "{fault} {point}: {cause}"),
            None => write!(f, "without a fault: {cause}"),
        }
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
