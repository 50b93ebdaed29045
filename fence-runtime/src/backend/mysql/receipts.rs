//! Receipts on MySQL and MariaDB.

use sqlx::MySqlConnection;

use super::{My, setup::writable};
use crate::{
    backend::{
        List, Receipts, Statement, Tables, Values, new_tx_id,
        receipts::{DELETE_RECEIPT, WRITE_RECEIPT},
        statements, values,
    },
    error::Error,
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
    const PRUNE_RECEIPTS: Statement = PRUNE_RECEIPTS;

    async fn verify_receipts(conn: &mut MySqlConnection, tables: &Tables) -> Result<(), Error> {
        writable(conn, &tables.receipts(), "lease_name, fence_token, mark").await
    }

    /// The look-up also writes, so that its COMMIT goes through replication: a server that has lost
    /// its group may lack a receipt that the group has.
    fn await_end(values: &Values) -> List {
        let probe = values!(..values, mark: new_tx_id());
        List::of(&[LOCK_RECEIPT], values).and(&[WRITE_RECEIPT, DELETE_RECEIPT], &probe)
    }
}
