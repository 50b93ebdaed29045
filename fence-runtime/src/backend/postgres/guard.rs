//! The SQL that fences a transaction of another driver, and that finds out how it ended.
//!
//! A guard's transaction inserts a receipt. After the job's closure, fence inserts the same receipt
//! itself. If that succeeds, the guard has not committed, and now never can.

use super::{
    Pg,
    leases::LIMIT_WAIT,
    pooled,
    receipts::GUARDS_KEPT,
    transaction::{GUARD, guard_values, limits},
};
use crate::{
    backend::{
        End, Errors, Identity, LeaseRow, Link, List, Opening, SessionSettings, Tables, done,
        has_raised,
        leases::{self, READ_LEASE},
        named::Item,
        statements, values,
    },
    limits::LOOK_UP_LOCK_LIMIT,
};

statements! {
    /// The advisory lock only identifies the transaction for `END_GUARD`.
    USE_GUARD = "
        WITH used AS (
            INSERT INTO {receipts} (lease_name, fence_token, mark) VALUES ($lease, $token, $mark)
            ON CONFLICT DO NOTHING RETURNING 1)
        SELECT CASE WHEN count(*) = 0
            THEN 'fence: this guard has already committed, or its closure has ended' END::int,
            pg_advisory_xact_lock_shared($lock)
        FROM used";

    END_GUARD = "
        SELECT pg_terminate_backend(pid) FROM pg_locks
        WHERE locktype = 'advisory' AND objsubid = 1
            AND (classid::bigint << 32) + objid::bigint = $lock";

    /// Waits for the guard's transaction. The second row tells this receipt from the guard's own,
    /// also if the statement is repeated after a lost response.
    CLOSE_GUARD = "
        WITH closed AS (
            INSERT INTO {receipts} (lease_name, fence_token, mark) VALUES ($lease, $token, $mark)
            ON CONFLICT DO NOTHING RETURNING 1)
        INSERT INTO {receipts} (lease_name, fence_token, mark)
        SELECT $lease, $token, $unused FROM closed";

    FIND_UNUSED = "
        SELECT mark AS unused FROM {receipts}
        WHERE lease_name = $lease AND fence_token = $token AND mark = $unused";

    FORGET_GUARD = "
        DELETE FROM {receipts} WHERE lease_name = $lease AND fence_token = $token AND mark = $mark";

    /// Also after the lease has expired, unless another run has acquired it.
    LOCK_OWN = "
        SELECT CASE WHEN count(*) = 0 THEN 'fence: the lease has another owner' END::int
        FROM (SELECT FROM {leases} WHERE lease_name = $lease AND owner_token = $owner
            AND fence_token = $token FOR KEY SHARE) own";
}

/// The random ID of a guard. `PRUNE_RECEIPTS` knows a guard's receipts by this prefix.
pub(crate) fn new_mark() -> String {
    format!("guard_{}", uuid::Uuid::new_v4().simple())
}

/// The key of a guard's advisory lock: the last 60 bits of its ID.
fn lock_of(mark: &str) -> i64 {
    i64::from_str_radix(&mark[mark.len() - 15..], 16).unwrap_or_default()
}

/// One message for the simple query protocol. If it `completes` the work, it also writes the
/// completion record. It does not release the lease, because that would lock the row against
/// renewals for the whole transaction.
pub(crate) fn sql(
    tables: &Tables,
    settings: &SessionSettings,
    id: &Identity,
    mark: &str,
    opening: &Opening,
    completes: bool,
) -> String {
    let values = values!(..guard_values(tables, id, mark, true), lock: lock_of(mark));
    // SAVEPOINT fails outside an explicit transaction, where the lock would end with this message.
    let list = List::text("SAVEPOINT fence_guard; RELEASE fence_guard")
        .then(pooled::check_client(settings))
        .then(limits(settings, opening, true))
        .and(&[GUARD, USE_GUARD], &values)
        .then(if completes { done::write_record(id) } else { List::default() });
    let statements = list.items.iter().map(|item| match item {
        Item::Named(statement, values) => statement.inline::<Pg>(tables, values),
        Item::Text(sql) => sql.clone(),
    });
    Vec::from_iter(statements).join("; ")
}

/// What to look up after a guard's closure.
#[derive(Clone)]
pub(crate) struct LookUp {
    pub(crate) id: Identity,
    pub(crate) mark: String,
    /// The closure has returned `Ok`, so the driver has waited for synchronous standbys.
    pub(crate) is_confirmed: bool,
    /// The closure was cancelled. Diesel and others then leave its transaction open.
    pub(crate) is_dropped: bool,
    /// The run's earlier guards that have committed. Their receipts are deleted, so that a job that
    /// runs for weeks does not fill the table.
    pub(crate) earlier: Vec<String>,
}

/// Returns how the guard's transaction ended, and the lease's row. `None` while it is still open.
pub(crate) async fn look_up(
    link: &mut Link<'_, Pg>,
    LookUp { id, mark, is_confirmed, is_dropped, earlier }: &LookUp,
) -> sqlx::Result<Option<(End, Option<LeaseRow>)>> {
    let unused = format!("{mark}_unused");
    let values = values!(..id.values(), mark: mark, unused: unused, timeout: LOOK_UP_LOCK_LIMIT);
    let forget = |mark: &String| List::of(&[FORGET_GUARD], &values!(..id.values(), mark: mark));
    let list = List::of(&[LIMIT_WAIT, CLOSE_GUARD, FIND_UNUSED, READ_LEASE], &values)
        .then(earlier.iter().map(forget).collect());
    // A crash of the server also ends every transaction that could still run the guard.
    let found = match link.write(list.durable(false)).await {
        Err(error) if Pg::is_lock_timeout(&error) => {
            if *is_dropped {
                // Without the privilege this fails, and the idle timeout ends the transaction.
                let end = List::text("SET LOCAL ROLE NONE");
                let _ = link.write(end.and(&[END_GUARD], &values!(lock: lock_of(mark)))).await;
            }
            return Ok(None);
        }
        found => found?,
    };
    let lease = leases::lease_in(&found)?;
    let takeovers = lease.as_ref().map(|row| row.token - id.token.get());
    let end = match (found.row_with("unused"), takeovers) {
        (None, _) if *is_confirmed => End::committed(),
        (None, _) => leases::await_replication(link, &id.name).await.map(|()| End::committed())?,
        (Some(_), Some(0..=GUARDS_KEPT)) => End::rolled_back(),
        (Some(_), _) => End::unknown("its receipt may have been deleted", None),
    };
    Ok(Some((end, lease)))
}

/// Releases the lease after a guard has committed the completion record. If another run has the
/// lease by now, that run has found the record. It is safe to repeat.
pub(crate) async fn release(link: &mut Link<'_, Pg>, id: &Identity) -> sqlx::Result<()> {
    match link.write(List::of(&[LOCK_OWN], &id.values()).then(done::release(id))).await {
        Err(error) if has_raised(&error, "the lease has another owner") => Ok(()),
        released => released.map(drop),
    }
}
