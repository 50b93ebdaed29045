//! The ways to run the burst. Each returns the time from its start to the last job's commit.

mod fence;
mod graphile;
mod lock_table;
mod river;

use std::time::Duration;

use anyhow::Result;

use crate::workload::Workload;

/// How many jobs a queue claims ahead of those that run.
const PREFETCHED: usize = 200;

#[derive(Clone, Copy)]
pub enum Contender {
    Fence,
    /// With fence's promise: unique jobs that complete in their own transaction.
    UniqueRiver,
    River,
    Graphile,
    LockTable,
}

impl Contender {
    pub const ALL: [Self; 5] =
        [Self::Fence, Self::UniqueRiver, Self::River, Self::Graphile, Self::LockTable];

    pub fn name(self) -> &'static str {
        match self {
            Self::Fence => "fence",
            Self::UniqueRiver => "river-unique",
            Self::River => "river",
            Self::Graphile => "graphile_worker",
            Self::LockTable => "lock-table",
        }
    }

    pub async fn run(self, workload: &Workload) -> Result<Duration> {
        match self {
            Self::Fence => fence::run(workload).await,
            Self::UniqueRiver => river::run(workload, true).await,
            Self::River => river::run(workload, false).await,
            Self::Graphile => graphile::run(workload).await,
            Self::LockTable => lock_table::run(workload).await,
        }
    }
}

/// Gives a queue's worker time to connect and to listen for new jobs, which is not timed.
async fn start_up() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}
