//! Verifies the server and the tables.

use async_trait::async_trait;

use super::{
    Conn, Tables, access::Role, distribution::Distribution, doctor::Diagnostics,
    protect::Protection, removal::Removal,
};
use crate::base::error::{Error, ErrorKind};

/// Verifies the server and the tables.
#[async_trait]
pub trait Setup: Protection + Diagnostics + Distribution + Removal {
    /// Checks the server, and the tables that this login can see. Reports each problem with its
    /// fix. One that prevents further checks is returned instead.
    async fn verify(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        problems: &mut Problems<'_>,
    ) -> Result<(), Error>;
    /// The checks that need the privileges on the tables.
    async fn verify_use(
        &self,
        conn: &mut Conn,
        tables: &Tables,
        problems: &mut Problems<'_>,
    ) -> Result<(), Error>;
    /// The tables and views that have the table prefix and that this login can see, without it.
    async fn relations(&self, conn: &mut Conn, tables: &Tables) -> sqlx::Result<Vec<String>>;
    /// The session's role, as a GRANT names it.
    async fn login(&self, _conn: &mut Conn) -> sqlx::Result<String> {
        Ok(String::new())
    }
    /// What a role needs beside the privileges on tables, each as in `EXECUTE ON …`.
    fn other_privileges(&self, _tables: &Tables, _role: Role) -> Vec<String> {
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
