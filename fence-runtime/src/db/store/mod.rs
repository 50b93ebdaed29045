//! The SQL of the lease protocol that all databases share.
//!
//! A transaction locks a lease's generation before its row, and both before the rows of its
//! [`Bookkeeping`](super::Bookkeeping). A batch takes its leases in name order. As a set, it goes
//! table by table instead, and therefore waits only briefly for a lock.

use super::Fragments;

pub(crate) mod blockers;
pub(crate) mod claims;
pub(crate) mod done;
pub(crate) mod generations;
pub(crate) mod leases;
pub(crate) mod receipts;

/// The parts that any statement may use.
pub(super) fn fragments() -> Fragments {
    let written = [
        ("{lease_columns}", leases::COLUMNS),
        ("{job_pause}", leases::JOB_PAUSE),
        ("{lost_lease}", super::markers::LOST_LEASE),
    ];
    written.map(|(word, sql)| (word, sql.to_owned())).into()
}
