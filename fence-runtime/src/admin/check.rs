//! Whether the service does its work: the verdict of `fence status --check`.

use std::fmt;

use super::{Admin, Counts, Health, StatusQuery};
use crate::base::error::Error;

/// The result of [`Admin::check`]. It displays as a sentence for an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use]
pub enum Verdict {
    /// No work needs an operator.
    Ok,
    /// The database has no lease, as after a first deploy that never started its scheduler.
    NoJobs,
    /// Work is unfinished, given up or overdue, or a job is invalid.
    NeedsOperator {
        /// On how many leases.
        leases: u64,
    },
}

impl Verdict {
    /// Whether `fence status --check` exits with 0.
    #[must_use]
    pub fn is_ok(self) -> bool {
        self == Self::Ok
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok => f.write_str("No work needs an operator."),
            Self::NoJobs => f.write_str(
                "No job was ever scheduled or run on this database. Check that the service starts \
                 its scheduler.",
            ),
            Self::NeedsOperator { leases } => {
                write!(f, "Leases that need an operator: {leases}. See `fence status --check`.")
            }
        }
    }
}

impl Counts {
    /// Only for the `fence` command, which has the counts already.
    #[doc(hidden)]
    pub fn verdict(&self) -> Verdict {
        let urgent = Health::ALL.iter().filter(|health| health.needs_operator());
        match urgent.map(|health| self.count(*health)).sum() {
            // A filter may well match nothing, as for `once` work that is all done.
            0 if self.total == 0 && !self.is_filtered => Verdict::NoJobs,
            0 => Verdict::Ok,
            leases => Verdict::NeedsOperator { leases },
        }
    }
}

impl<DB> Admin<DB> {
    #[doc = page!("api/Admin.check")]
    pub async fn check(&self) -> Result<Verdict, Error> {
        Ok(self.counts(&StatusQuery::new()).await?.verdict())
    }
}
