//! `fenced_job_receipts`: shows whether a transaction committed, when the response was lost.

use super::leases::{self, READ_LEASE};
use crate::db::{
    End, Identity, Leases, Link, List, Statement, Values, is_executing, statements, values,
};

/// How many receipts one statement deletes.
pub(crate) const PRUNE_BATCH_SIZE: u64 = 10_000;
/// The start of a guard's ID.
pub(crate) const GUARD_PREFIX: &str = "guard_";

statements! {
    /// A fenced transaction runs this when it begins.
    pub(crate) WRITE_RECEIPT =
        "INSERT INTO {receipts} (lease_name, fence_token, mark) VALUES ($lease, $token, $mark)";

    pub(crate) FIND_RECEIPT = "
        SELECT mark FROM {receipts}
        WHERE lease_name = $lease AND fence_token = $token AND mark = $mark";

    pub(crate) DELETE_RECEIPT = "
        DELETE FROM {receipts} WHERE lease_name = $lease AND fence_token = $token AND mark = $mark";
}

/// What receipts need from a database.
pub trait Receipts: Leases {
    /// Deletes up to `$limit` receipts: those of `$token`, and those before its predecessor.
    fn prune_receipts(&self) -> Statement;

    /// Statements that fail with a lock timeout while the transaction `$mark` is open.
    fn await_end(&self, values: &Values) -> List;
}

/// How the fenced transaction with this ID ended, or `None` if it is still open.
pub(crate) async fn look_up(
    link: &mut Link<'_>,
    id: &Identity,
    tx_id: &str,
) -> sqlx::Result<Option<End>> {
    let dialect = link.dialect();
    let values = values!(..id.values(), mark: tx_id);
    let list = dialect.await_end(&values).and(&[FIND_RECEIPT, READ_LEASE], &values);
    let found = match link.write(list).await {
        Err(error) if dialect.is_lock_timeout(&error) => return Ok(None),
        found => found?,
    };
    if found.row_with("mark").is_some() {
        return leases::await_replication(link, &id.name).await.map(|()| Some(End::committed()));
    }
    // A receipt is deleted only by its own run, at its end, or two takeovers later.
    Ok(Some(match found.int("fence_token")?.map(|token| token - id.token.get()) {
        Some(0 | 1) => End::rolled_back(),
        _ => End::unknown(
            "the response to COMMIT was lost, and its receipt may have been deleted, because the \
             lease has been taken over more than once",
            None,
        ),
    }))
}

/// The same for a transaction of a server `session` that has no receipt, but a step's record, which
/// the statements `find` select.
pub(crate) async fn look_up_step(
    link: &mut Link<'_>,
    id: &Identity,
    find: &List,
    tx_id: &str,
    session: &Values,
) -> sqlx::Result<Option<End>> {
    // On SQLite, the write below waits for it.
    let has_ended = link.dialect().has_one_writer() || is_executing(link, session).await?.is_none();
    let found = link.write(find.clone().and(&[READ_LEASE], &id.values())).await?;
    if found.text("mark")?.as_deref() == Some(tx_id) {
        return leases::await_replication(link, &id.name).await.map(|()| Some(End::committed()));
    }
    // Without the lease, a successor or an operator may have replaced or deleted the record.
    Ok(match leases::lease_in(&found)?.is_some_and(|it| it.is_of(id) && it.remaining_us > 0) {
        true => has_ended.then(End::rolled_back),
        false => Some(End::unknown("the response to COMMIT was lost, and then the lease", None)),
    })
}

/// Deletes the receipts of these transactions of a run.
pub(crate) fn deletion(id: &Identity, tx_ids: &[String]) -> List {
    let delete = |tx_id: &String| List::of(&[DELETE_RECEIPT], &values!(..id.values(), mark: tx_id));
    tx_ids.iter().map(delete).collect()
}

/// Deletes the run's [spent](crate::db::lease::RunReceipts::spend) receipts, and returns how
/// many.
pub(crate) async fn prune_spent(link: &mut Link<'_>, id: &Identity) -> sqlx::Result<u64> {
    let list = deletion(id, &id.receipts.take_spent());
    Ok(link.write(list.durable(false)).await?.changed(DELETE_RECEIPT))
}

/// Deletes receipts after a run has ended, and returns how many.
pub(crate) async fn prune(link: &mut Link<'_>, id: &Identity) -> sqlx::Result<u64> {
    let dialect = link.dialect();
    let values = values!(..id.values(), limit: PRUNE_BATCH_SIZE.cast_signed());
    // `PRUNE_RECEIPTS` cannot tell which receipts of guards are spent.
    let mut guards = id.receipts.take_spent();
    guards.retain(|tx_id| tx_id.starts_with(GUARD_PREFIX));
    let list = deletion(id, &guards).and(&[dialect.prune_receipts()], &values);
    Ok(link.write(list).await?.changed(dialect.prune_receipts()))
}
