//! Limits the waits for MariaDB's gap locks.
//!
//! Above READ COMMITTED, the fencing check on MariaDB locks its entry of `uq_fence` and the gap
//! before it. A new token of the preceding lease falls into that gap, and so does a new lease whose
//! name sorts between the two. `SKIP LOCKED` does not see such a lock. MySQL locks only the entry,
//! and ignores these prefixes.

use crate::db::statements;

/// `{no_wait}`: for a batch, whose other leases must not wait. It must not cover `SKIP LOCKED`:
/// with a lock wait of zero, MariaDB fails with error 1180 and rolls back if it skips a row.
pub(super) const NO_WAIT: &str = "/*M!100600 SET STATEMENT innodb_lock_wait_timeout = 0 FOR*/ ";

/// `{short_wait}`: for one lease. Without any wait it would rarely get in between the batches of
/// its neighbor.
pub(super) const SHORT_WAIT: &str = "/*M!100600 SET STATEMENT innodb_lock_wait_timeout = 1 FOR*/ ";

statements! {
    pub(super) FIND_GAP_OWNER = "
        SELECT {lease_columns} FROM {leases} WHERE lease_name > $lease /*!80000 AND FALSE*/
        ORDER BY lease_name LIMIT 1";
}
