//! Databases whose tables are spread over workers. Only PostgreSQL with Citus is one, so the
//! defaults here describe a single server.

use async_trait::async_trait;

use std::{fmt, time::Duration};

use super::{Conn, Identity, Link, Sql, Tables};
use crate::base::error::Error;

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

/// A node that has shards.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Worker {
    pub(super) host: String,
    pub(super) port: i64,
    pub(super) group: i64,
}

impl fmt::Display for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Citus worker {}:{}", self.host, self.port)
    }
}

/// The sum of the hashes of some commit records.
pub(crate) type Digest = i128;

/// Identifies a transaction on the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitId {
    Transaction(i64),
    /// The key of the receipt that it has written.
    #[cfg_attr(not(feature = "postgres"), allow(dead_code))]
    Receipt(String),
}

/// The coordinator's record of a commit on one of its connections to a worker.
pub struct WorkerCommit {
    pub(crate) worker: Worker,
    /// The ID of the prepared transaction.
    pub(crate) gid: String,
    pub(crate) digest: Digest,
}

/// What `doctor` reports about the workers.
#[derive(Default)]
pub struct Findings {
    pub(crate) warnings: Vec<String>,
    pub(crate) hint: Option<String>,
}

/// The transactions that the coordinator has committed, but a worker has not.
pub enum PendingCommits {
    /// Their IDs.
    Listed(Vec<String>),
    /// Why the coordinator could not query the worker.
    Unreachable(String),
}

#[async_trait]
pub trait Distribution: Sql {
    /// Fails on a worker.
    async fn topology(&self, _conn: &mut Conn) -> Result<Topology, Error> {
        Ok(Topology::OneServer)
    }

    /// Creates what two-phase commit needs, unless it exists.
    async fn migrate_distribution(&self, _conn: &mut Conn, _tables: &Tables) -> Result<(), Error> {
        Ok(())
    }

    /// Checks that fence's tables are plain tables, and that two-phase commit can be used.
    async fn verify_distribution(&self, _conn: &mut Conn, _tables: &Tables) -> Result<(), Error> {
        Ok(())
    }

    /// The address of the worker that has caused an error. The error's text may lack it.
    fn failed_worker<'e>(&self, _error: &'e sqlx::Error) -> Option<&'e str> {
        None
    }

    /// The records of one transaction of a run. Queries only the coordinator.
    async fn worker_commits(
        &self,
        _link: &mut Link<'_>,
        _id: &Identity,
        _commit: &CommitId,
    ) -> sqlx::Result<Vec<WorkerCommit>> {
        Ok(Vec::new())
    }

    /// The digest of all records for each worker that has some. Queries only the coordinator.
    async fn workers_with_commits(
        &self,
        _link: &mut Link<'_>,
    ) -> sqlx::Result<Vec<(Worker, Digest)>> {
        Ok(Vec::new())
    }

    /// The key with which [`probe`](Self::probe) can reach this worker, if there is one.
    async fn probe_key(&self, _link: &mut Link<'_>, _worker: &Worker) -> sqlx::Result<Option<i64>> {
        Ok(None)
    }

    /// The IDs of all prepared transactions. `None` if the key has not led to this worker.
    async fn probe(
        &self,
        _link: &mut Link<'_>,
        _worker: &Worker,
        _key: i64,
    ) -> sqlx::Result<Option<Vec<String>>> {
        Ok(None)
    }

    async fn diagnose_workers(&self, _link: &mut Link<'_>) -> sqlx::Result<Findings> {
        Ok(Findings::default())
    }

    /// Opens a new connection to the worker.
    async fn pending_commits(
        &self,
        _link: &mut Link<'_>,
        _worker: &Worker,
    ) -> sqlx::Result<PendingCommits> {
        Ok(PendingCommits::Listed(Vec::new()))
    }
}
