//! The SQL that all databases share, in a file for each table.
//!
//! A transaction locks a lease's rows in this order: generation, lease, state, request, history,
//! steps. A batch takes its leases in name order.
//!
//! A write that depends on another table selects its key with a subquery. If that finds nothing,
//! InnoDB locks nothing. With the same test as a further condition, MariaDB would wait for the row.

pub(crate) mod done;
pub(crate) mod generations;
pub(crate) mod history;
pub(crate) mod leases;
pub(crate) mod optional;
pub(crate) mod prune;
pub(crate) mod receipts;
pub(crate) mod requests;
pub(crate) mod state;
pub(crate) mod steps;
pub(crate) mod transitions;
pub(crate) mod unfinished;
