//! The SQL that fences a transaction of another driver, and that finds out how it ended. The
//! fencing check of fence's own transactions is in `transaction.rs`.
//!
//! A guard's transaction inserts a receipt. After the job's closure, fence inserts the same receipt
//! itself. If that succeeds, the guard has not committed, and now never can.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use super::{
    Pg, citus,
    leases::LIMIT_WAIT,
    pooled,
    receipts::GUARDS_KEPT,
    transaction::{AFTER_WRITES, BEFORE_WRITES, GUARD, guard_values, timeouts},
};
use crate::{
    base::limits::LOOKUP_LOCK_TIMEOUT,
    db::{
        End, Errors, Identity, Isolation, LeaseRow, Link, List, Note, Opening, SessionSettings,
        Tables, Values, done,
        leases::{self, READ_LEASE},
        receipts::{self, GUARD_PREFIX},
        statements, values,
    },
};

/// How long the transaction of a dropped closure has to end, before its session is terminated.
const CANCEL_GRACE_PERIOD: Duration = Duration::from_secs(2);

statements! {
    REQUIRE_SNAPSHOT = "
        SELECT CASE WHEN current_setting('transaction_isolation') LIKE 'read %' THEN
            'fence: the fence has the isolation level REPEATABLE READ. Begin this transaction at
             that level, or pass a level to guarded_with' END::int";

    /// The advisory lock only identifies the transaction for `END_GUARD`.
    USE_GUARD = "
        WITH used AS (
            INSERT INTO {receipts} (lease_name, fence_token, mark) VALUES ($lease, $token, $mark)
            ON CONFLICT DO NOTHING RETURNING 1)
        SELECT CASE WHEN count(*) = 0
            THEN 'fence: this guard has already committed, or its closure has ended' END::int,
            pg_advisory_xact_lock_shared($lock)
        FROM used";

    /// A pool may have queued a ROLLBACK and another request behind the running statement, so that
    /// statement is cancelled first. A transaction that outlasts this has no ROLLBACK queued.
    END_GUARD = "
        SELECT CASE WHEN $terminates = 1 THEN pg_terminate_backend(k.pid)
            ELSE pg_cancel_backend(k.pid) END
        FROM {advisory_locks} k WHERE k.key = $lock";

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

    /// Follows the release. The work stays done.
    NOTE_LATE_ERROR = "
        UPDATE {leases} SET outcome = 'failed: ' || $error
        WHERE lease_name = $lease AND owner_token = $owner";


}

/// The test kit appends this to a guard. The server runs the query of such a cursor at COMMIT.
#[cfg(feature = "testing")]
pub(crate) const FAIL_COMMIT: &str = "; DECLARE fence_fails CURSOR WITH HOLD FOR \
    SELECT ('fence: the test kit has made this commit fail' || left(random()::text, 0))::int";

/// The random ID of a guard. `PRUNE_RECEIPTS` knows a guard's receipts by this prefix.
pub(crate) fn new_tx_id() -> String {
    format!("{GUARD_PREFIX}{}", uuid::Uuid::new_v4().simple())
}

/// The key of a transaction's advisory lock: the last 60 bits of its ID.
pub(super) fn lock_of(tx_id: &str) -> i64 {
    i64::from_str_radix(&tx_id[tx_id.len() - 15..], 16).unwrap_or_default()
}

/// One message for the simple query protocol. If it `completes` the work, it also writes the
/// completion record. It does not release the lease, because that would lock the row against
/// renewals for the whole transaction.
pub(crate) fn sql(
    tables: &Tables,
    settings: &SessionSettings,
    id: &Identity,
    tx_id: &str,
    opening: &Opening,
    completes: bool,
) -> String {
    let values = values!(..guard_values(tables, id, tx_id, true), lock: lock_of(tx_id));
    // SAVEPOINT fails outside an explicit transaction, where the lock would end with this message.
    let mut list = isolation(opening)
        .and_text("SAVEPOINT fence_guard; RELEASE fence_guard")
        .then(pooled::check_client(settings))
        .then(timeouts(settings, opening, true))
        .and(&[GUARD, USE_GUARD], &values)
        .then(citus::force_two_phase(tables));
    if completes {
        list = list
            .and(&[BEFORE_WRITES], &values)
            .then(done::write_record(id))
            .and(&[AFTER_WRITES], &values);
    }
    list.inline(tables)
}

/// A default must not weaken a level that the job has set through its driver. A transaction cannot
/// read its level and then raise it, so a default of REPEATABLE READ is only checked.
fn isolation(opening: &Opening) -> List {
    match opening.isolation {
        Isolation::ReadCommitted => List::default(),
        Isolation::RepeatableRead if opening.inherits_isolation => {
            List::of(&[REQUIRE_SNAPSHOT], &Values::default())
        }
        chosen => List::text(format!("SET TRANSACTION ISOLATION LEVEL {}", chosen.level())),
    }
}

/// What to look up after a guard's closure.
#[derive(Clone)]
pub(crate) struct LookUp {
    pub(crate) id: Identity,
    pub(crate) tx_id: String,
    /// The closure has returned `Ok`, so the driver has waited for synchronous standbys.
    pub(crate) is_confirmed: bool,
    /// The closure was cancelled. Diesel and others then leave its transaction open.
    pub(crate) is_dropped: bool,
    /// When a lookup has first cancelled the transaction's statement.
    pub(crate) cancelled_at: Arc<OnceLock<Instant>>,
    /// The run's spent receipts, which the lookup deletes without another round trip.
    pub(crate) earlier: Vec<String>,
}

/// Returns how the guard's transaction ended, and the lease's row. `None` while it is still open.
pub(crate) async fn look_up(
    link: &mut Link<'_>,
    LookUp { id, tx_id, is_confirmed, is_dropped, cancelled_at, earlier }: &LookUp,
) -> sqlx::Result<Option<(End, Option<LeaseRow>)>> {
    let unused = format!("{tx_id}_unused");
    let values = values!(..id.values(), mark: tx_id, unused: unused, timeout: LOOKUP_LOCK_TIMEOUT);
    let list = List::of(&[LIMIT_WAIT, CLOSE_GUARD, FIND_UNUSED, READ_LEASE], &values)
        .then(receipts::deletion(id, earlier));
    // A thread that outlives its closure can reconnect after a crash of the server, and retry.
    let found = match link.write(list.durable(!is_confirmed)).await {
        Err(error) if Pg.is_lock_timeout(&error) => {
            if *is_dropped {
                let terminates =
                    cancelled_at.get_or_init(Instant::now).elapsed() > CANCEL_GRACE_PERIOD;
                end_session(link, tx_id, terminates).await;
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

/// Cancels the statement of the transaction `tx_id`, or `terminates` its session. Without the
/// privilege this fails, and the server's timeouts end the transaction.
pub(super) async fn end_session(link: &mut Link<'_>, tx_id: &str, terminates: bool) {
    let values = values!(lock: lock_of(tx_id), terminates: terminates);
    let _ = link.write(List::text("SET LOCAL ROLE NONE").and(&[END_GUARD], &values)).await;
}

/// Releases the lease after a guard has committed the completion record.
///
/// An `error` of the closure becomes the run's outcome, because some of its writes may be missing.
pub(crate) fn release(id: &Identity, error: Option<&str>) -> List {
    let Some(error) = error else { return done::release(id) };
    let values = values!(..id.values(), error: Note(error));
    done::release(id).and(&[NOTE_LATE_ERROR], &values).then(id.bookkeeping.log_late_error(&values))
}
