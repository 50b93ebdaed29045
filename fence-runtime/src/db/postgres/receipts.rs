//! Receipts on PostgreSQL.

use super::{Pg, leases::LIMIT_WAIT};
use crate::{
    base::limits::LOOKUP_LOCK_TIMEOUT,
    db::{List, Receipts, Statement, Values, statements, values},
};

/// For how many takeovers the receipts of a guard outlive their run. fence cannot see why a guard
/// has failed, so a stale owner needs them to learn that it has not committed.
pub(super) const GUARDS_KEPT: i64 = 1000;

statements! {
    /// Only an insert notices the row of an open transaction, and waits for it.
    AWAIT_RECEIPT = "
        INSERT INTO {receipts} (lease_name, fence_token, mark) VALUES ($lease, $token, $mark)
        ON CONFLICT DO NOTHING";

    /// The number is [`GUARDS_KEPT`]. A guard's receipt is what keeps its SQL from committing
    /// later, so it must outlive the release: an old snapshot still sees the lease as held.
    PRUNE_RECEIPTS = "
        DELETE FROM {receipts} WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM {receipts} WHERE lease_name = $lease
                AND (fence_token < $token - 1000 OR NOT starts_with(mark, 'guard_')
                    AND (fence_token = $token OR fence_token < $token - 1))
            LIMIT $limit))";
}

impl Receipts for Pg {
    fn prune_receipts(&self) -> Statement {
        PRUNE_RECEIPTS
    }

    fn await_end(&self, values: &Values) -> List {
        List::text("SAVEPOINT fence_look_up")
            .and(&[LIMIT_WAIT, AWAIT_RECEIPT], &values!(..values, timeout: LOOKUP_LOCK_TIMEOUT))
            .and_text("ROLLBACK TO fence_look_up")
    }
}
