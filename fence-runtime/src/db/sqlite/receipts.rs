//! Receipts on SQLite.

use super::Lite;
use crate::db::{List, Receipts, Statement, Values, statements};

statements! {
    PRUNE_RECEIPTS = "
        DELETE FROM {receipts} WHERE (lease_name, fence_token, mark) IN (
            SELECT lease_name, fence_token, mark FROM {receipts} WHERE lease_name = $lease
                AND (fence_token = $token OR fence_token < $token - 1) LIMIT $limit)";
}

impl Receipts for Lite {
    fn prune_receipts(&self) -> Statement {
        PRUNE_RECEIPTS
    }

    /// The look-up's own BEGIN IMMEDIATE waits for an open transaction.
    fn await_end(&self, _: &Values) -> List {
        List::default()
    }
}
