//! The SQL that all databases share, in a file for each table.

pub(crate) mod done;
pub(crate) mod generations;
pub(crate) mod leases;
pub(crate) mod prune;
pub(crate) mod receipts;
pub(crate) mod requests;
pub(crate) mod state;
pub(crate) mod transitions;
