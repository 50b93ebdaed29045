//! Receipts on MySQL and MariaDB.

use super::My;
use crate::db::{
    List, Receipts, Statement, Values, new_tx_id,
    receipts::{DELETE_RECEIPT, WRITE_RECEIPT},
    statements, values,
};

statements! {
    LOCK_RECEIPT = "
        SELECT 1 FROM {receipts} WHERE lease_name = $lease AND fence_token = $token AND mark = $mark
        FOR UPDATE NOWAIT";

    PRUNE_RECEIPTS = "
        DELETE FROM {receipts} WHERE lease_name = $lease
            AND (fence_token = $token OR fence_token < $token - 1) LIMIT $limit";
}

impl Receipts for My {
    fn prune_receipts(&self) -> Statement {
        PRUNE_RECEIPTS
    }

    /// The look-up also writes, so that its COMMIT goes through replication: a server that has lost
    /// its group may lack a receipt that the group has.
    fn await_end(&self, values: &Values) -> List {
        let probe = values!(..values, mark: new_tx_id());
        List::of(&[LOCK_RECEIPT], values).and(&[WRITE_RECEIPT, DELETE_RECEIPT], &probe)
    }
}
