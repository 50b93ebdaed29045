//! Databases whose tables are spread over workers. Only PostgreSQL with Citus is one, so the
//! defaults here describe a single server.

use std::{fmt, time::Duration};

use super::{Conn, Link, Query, Sql, Tables};
use crate::error::Error;

/// Where the service's rows are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Topology {
    #[default]
    OneServer,
    /// Citus is installed, but all tables are on the coordinator.
    LocalCitus,
    Distributed {
        /// How often the coordinator repeats commits that have not reached a worker.
        recovery_interval: Duration,
    },
}

impl Topology {
    pub(crate) fn is_distributed(self) -> bool {
        matches!(self, Self::Distributed { .. })
    }

    pub(crate) fn warning(self) -> Option<&'static str> {
        (self == Self::LocalCitus).then_some(
            "Citus is installed, but no table is distributed, so this fence does not use two-phase \
             commit. Restart every replica when you create the first distributed or reference \
             table",
        )
    }
}

/// A worker for which the coordinator has recorded commits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Worker {
    pub(super) host: String,
    pub(super) port: i64,
    /// Changes whenever those records do.
    pub(super) digest: String,
}

impl fmt::Display for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Citus worker {}:{}", self.host, self.port)
    }
}

/// The transactions that the coordinator has committed, but a worker has not.
pub enum PendingCommits {
    /// Their IDs.
    Listed(Vec<String>),
    /// Why the coordinator could not query the worker.
    Unreachable(String),
}

pub trait Distribution: Sql {
    /// Fails on a worker.
    fn topology(_conn: &mut Conn<Self>) -> impl Future<Output = Result<Topology, Error>> + Send {
        async { Ok(Topology::OneServer) }
    }

    /// Creates what two-phase commit needs, unless it exists.
    fn migrate_distribution(
        _conn: &mut Conn<Self>,
        _tables: &Tables,
    ) -> impl Future<Output = Result<(), Error>> + Send {
        async { Ok(()) }
    }

    /// Checks that fence's tables are plain tables, and that two-phase commit can be used.
    fn verify_distribution(
        _conn: &mut Conn<Self>,
        _tables: &Tables,
    ) -> impl Future<Output = Result<(), Error>> + Send {
        async { Ok(()) }
    }

    /// The address of the worker that has caused an error. The error's text may lack it.
    fn failed_worker(_error: &sqlx::Error) -> Option<&str> {
        None
    }

    /// Queries only the coordinator.
    fn workers_with_commits(_link: &mut Link<'_, Self>) -> impl Query<Vec<Worker>> {
        async { Ok(Vec::new()) }
    }

    fn pending_commits(_link: &mut Link<'_, Self>, _worker: &Worker) -> impl Query<PendingCommits> {
        async { Ok(PendingCommits::Listed(Vec::new())) }
    }
}
