//! Verifies the server and the tables.

use std::future::Future;

use super::{
    Conn, Query, Tables, access::Role, distribution::Distribution, doctor::Diagnostics,
    protect::Protection, removal::Removal,
};
use crate::error::{Error, ErrorKind};

/// Verifies the server and the tables.
pub trait Setup: Protection + Diagnostics + Distribution + Removal {
    /// Checks the server, and the lease table if this login can see it. Reports each problem with
    /// its fix. One that prevents further checks is returned instead.
    fn verify(
        conn: &mut Conn<Self>,
        tables: &Tables,
        problems: &mut Problems<'_>,
    ) -> impl Future<Output = Result<(), Error>> + Send;
    /// The checks that need the privileges on the tables.
    fn verify_use(
        conn: &mut Conn<Self>,
        tables: &Tables,
        problems: &mut Problems<'_>,
    ) -> impl Future<Output = Result<(), Error>> + Send;
    /// The tables and views that have the table prefix and that this login can see, without it.
    fn relations(conn: &mut Conn<Self>, tables: &Tables) -> impl Query<Vec<String>>;
    /// The session's role, as a GRANT names it.
    fn login(_conn: &mut Conn<Self>) -> impl Query<String> {
        async { Ok(String::new()) }
    }
    /// What a role needs beside the privileges on tables, each as in `EXECUTE ON …`.
    fn other_privileges(_tables: &Tables, _role: Role) -> Vec<String> {
        Vec::new()
    }
}

/// The columns that a fenced transaction writes, and the key, of each table that it writes.
pub(super) fn records(tables: &Tables) -> [(String, &'static str, &'static str); 2] {
    let done = "lease_name, work_key, fence_token, done_at, kept_until";
    let receipt = "lease_name, fence_token, mark";
    [(tables.done(), done, "lease_name, work_key"), (tables.receipts(), receipt, receipt)]
}

/// Lets `build` and `doctor` run the same checks.
pub enum Problems<'a> {
    StopAtFirst,
    Collect(&'a mut Vec<Error>),
}

impl Problems<'_> {
    /// Returns the error if the checks must stop. A failed query always stops them, because its
    /// connection may be unusable.
    pub(crate) fn add(&mut self, error: Error) -> Result<(), Error> {
        match self {
            Self::Collect(all) if error.kind() != ErrorKind::Database => all.push(error),
            _ => return Err(error),
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        !matches!(self, Self::Collect(all) if !all.is_empty())
    }

    pub(crate) fn check(&mut self, result: Result<(), Error>) -> Result<(), Error> {
        result.or_else(|error| self.add(error))
    }
}
