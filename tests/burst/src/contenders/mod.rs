//! The ways to run the burst.

mod fence;
mod graphile;
mod lock_table;
mod river;

use std::time::Duration;

use anyhow::{Context, Result};

use crate::{
    figures::Figures,
    workload::{AT_ONCE, Workload},
};

/// How many jobs a queue claims at a time. They share the permits to write.
const PREFETCHED: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Contender {
    /// With fence's promise: unique jobs that complete in their own transaction.
    UniqueRiver,
    /// It claims as many jobs as the queues.
    Fence200,
    /// It claims only as many jobs as can write.
    Fence8,
    River,
    Graphile,
    LockTable,
}

impl Contender {
    /// The others are compared with the first.
    pub const ALL: [Self; 6] = [
        Self::UniqueRiver,
        Self::Fence200,
        Self::Fence8,
        Self::River,
        Self::Graphile,
        Self::LockTable,
    ];

    pub fn named(name: &str) -> Result<Self> {
        let contender = Self::ALL.into_iter().find(|it| it.name() == name);
        let names = Self::ALL.map(Self::name).join(", ");
        contender.with_context(|| format!("there is no contender {name:?}: use one of {names}"))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::UniqueRiver => "river-unique",
            Self::Fence200 => "fence-200",
            Self::Fence8 => "fence-8",
            Self::River => "river",
            Self::Graphile => "graphile_worker",
            Self::LockTable => "lock-table",
        }
    }

    /// Returns the figures of each of its bursts.
    pub async fn run(self, workload: &Workload) -> Result<Vec<Figures>> {
        Ok(match self {
            Self::UniqueRiver => vec![river::run(workload, true).await?],
            Self::Fence200 => fence::run(workload, PREFETCHED).await?,
            Self::Fence8 => fence::run(workload, AT_ONCE).await?,
            Self::River => vec![river::run(workload, false).await?],
            Self::Graphile => vec![graphile::run(workload).await?],
            Self::LockTable => vec![lock_table::run(workload).await?],
        })
    }
}

/// Gives a queue's worker time to connect and to listen for new jobs, which is not timed.
async fn start_up() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}
