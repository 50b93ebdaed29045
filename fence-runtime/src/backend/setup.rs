//! Verifies the server and the tables.

use std::future::Future;

use super::{Conn, Tables, distribution::Distribution, doctor::Diagnostics, protect::Protection};
use crate::error::{Error, ErrorKind};

/// Verifies the server and the tables.
pub trait Setup: Protection + Diagnostics + Distribution {
    /// Reports each problem with its fix. One that prevents further checks is returned instead.
    fn verify(
        conn: &mut Conn<Self>,
        tables: &Tables,
        problems: &mut Problems<'_>,
    ) -> impl Future<Output = Result<(), Error>> + Send;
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
