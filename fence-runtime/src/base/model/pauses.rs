//! The pauses of whole jobs, and of everything.
//!
//! Each is a paused row of the lease table, which no run acquires. So an acquire can check it in
//! the table that it reads anyway.

use std::collections::BTreeMap;

/// The name of the row that pauses everything. A job's row has the job's name after it.
pub(crate) const RULE: &str = "fence:pause:";
/// The first name after those.
pub(crate) const AFTER_RULES: &str = "fence:pause;";

pub(crate) fn rule_of(job: &str) -> String {
    [RULE, job].concat()
}

/// The reason for each job that is paused. The empty name stands for all jobs.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Pauses(BTreeMap<String, String>);

impl Pauses {
    pub(crate) fn of_all(&self) -> Option<&String> {
        self.0.get("")
    }

    pub(crate) fn of_own(&self, job: &str) -> Option<&String> {
        self.0.get(job)
    }

    pub(crate) fn of(&self, job: &str) -> Option<&String> {
        self.of_own(job).or(self.of_all())
    }

    /// Each name with its reason.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.iter()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// From the names and reasons of rows.
impl FromIterator<(String, String)> for Pauses {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(rows: I) -> Self {
        let rule = |(name, why): (String, String)| Some((name.strip_prefix(RULE)?.to_owned(), why));
        Self(rows.into_iter().filter_map(rule).collect())
    }
}
