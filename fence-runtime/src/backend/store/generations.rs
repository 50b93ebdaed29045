//! The highest generation of each lease.
//!
//! Recording a generation and acquiring with one both lock its row first, then the lease's row. So
//! an older run either sees the newer generation, or holds a lease that the recording expires.

use std::future::Future;

use crate::backend::{Conn, Driver, Tables};
use crate::model::lease::LeaseName;

pub(crate) const GENERATIONS: &str = "fenced_job_generations";

/// A row of the generation table.
#[derive(Clone, Copy, Debug)]
pub struct Recorded {
    pub(crate) generation: i64,
    /// No run of this generation has acquired the lease, so any holder must give way.
    pub(crate) pending: bool,
    /// The lease's token, if its holder was superseded or has released it.
    pub(crate) ended_token: Option<i64>,
}

impl From<(i64, bool, Option<i64>)> for Recorded {
    fn from((generation, pending, ended_token): (i64, bool, Option<i64>)) -> Self {
        Self { generation, pending, ended_token }
    }
}

/// Reads and changes the generation table. Every call is safe to repeat.
pub trait Generations: Driver {
    /// Records `generation` if the recorded one is lower, or with `replaces`, is exactly that. If
    /// `generation` is then pending, the same commit expires the lease.
    fn record_generation(
        conn: &mut Conn<Self>,
        tables: &Tables,
        name: &LeaseName,
        generation: i64,
        replaces: Option<i64>,
    ) -> impl Future<Output = Result<Recorded, sqlx::Error>> + Send;
    /// Reads without locking.
    fn read_generation(
        conn: &mut Conn<Self>,
        tables: &Tables,
        name: &LeaseName,
    ) -> impl Future<Output = Result<Option<Recorded>, sqlx::Error>> + Send;
    /// Clears `pending` for a generation that does not need the lease.
    fn settle_generation(
        conn: &mut Conn<Self>,
        tables: &Tables,
        name: &LeaseName,
        generation: i64,
    ) -> impl Future<Output = Result<(), sqlx::Error>> + Send;
    /// Whether the error reports a table that does not exist.
    fn is_missing_table(error: &sqlx::Error) -> bool;
}

/// The comparison that a recorded generation must pass to be replaced.
pub(crate) fn replaced(generation: i64, replaces: Option<i64>) -> String {
    replaces.map_or_else(|| format!("< {generation}"), |old| format!("= {old}"))
}

/// Selects a [`Recorded`]. `lease` is in SQL, and `epoch` is the expiry of a released lease.
pub(crate) fn select(tables: &Tables, lease: &str, epoch: &str) -> String {
    format!(
        "SELECT generation, pending, \
            (SELECT fence_token FROM {} WHERE lease_name = {lease} AND leased_until = {epoch}) \
         FROM {} WHERE lease_name = {lease}",
        tables.leases(),
        tables.name(GENERATIONS)
    )
}

/// `FROM … WHERE …` for the lease's row, if it has this generation.
pub(crate) fn current(tables: &Tables, lease: &str, generation: i64) -> String {
    let table = tables.name(GENERATIONS);
    format!("FROM {table} WHERE lease_name = {lease} AND generation = {generation}")
}

/// Clears `pending`. More conditions can follow.
pub(crate) fn settle(tables: &Tables, lease: &str, generation: i64) -> String {
    format!(
        "UPDATE {} SET pending = FALSE \
         WHERE lease_name = {lease} AND generation = {generation} AND pending",
        tables.name(GENERATIONS)
    )
}
