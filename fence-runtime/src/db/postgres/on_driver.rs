//! The SQL of transactions that fence runs on another driver's connection.
//!
//! It leaves nothing in the session, and no response is read: each check fails with an error. The
//! savepoint `fence_begun` exists only in the transaction that fence has begun, so using it proves
//! that the job has not ended that transaction.

pub(crate) use super::sql::BIND_SECRET;
use super::{
    citus,
    errors::{ABORTED, NO_SUCH_SAVEPOINT, OUTSIDE, code_of},
    guard::{end_session, lock_of},
    milliseconds,
    session::CLIENT_CHECK_INTERVAL,
    transaction::{AFTER_WRITES, BEFORE_WRITES, ENDED_EARLY, GUARD, guard_values, timeouts},
};
use crate::db::{
    End, Identity, LeaseAfter, Link, List, Opening, SessionSettings, Tables, Values, has_raised,
    receipts::{FIND_RECEIPT, WRITE_RECEIPT},
    statements, values,
};

statements! {
    /// The advisory lock lets `FIND_BY_LOCK` find the transaction. As `build` does for the fence's
    /// own pool, this requires a choice if the driver's level is above READ COMMITTED.
    BEGIN_ON_DRIVER = "
        SELECT pg_try_advisory_xact_lock_shared($lock),
            set_config('fence.first_role', current_setting('role'), true),
            CASE WHEN $check <> '' THEN
                set_config('client_connection_check_interval', $check, true) END,
            CASE WHEN $is_chosen = 0 AND current_setting('transaction_isolation') NOT LIKE 'read %'
                THEN 'fence: the pool of `ctx.on` has the isolation level '
                    || upper(current_setting('transaction_isolation')) || ', so choose the level of
                    fenced transactions. Add `.isolation(level)` to the builder or to `TxOptions`'
                END::int";

    /// The job may have switched to a role that cannot write fence's tables.
    USE_FIRST_ROLE = "SELECT set_config('role', current_setting('fence.first_role'), true)";

    REQUIRE_PRIMARY = "
        SELECT CASE WHEN pg_is_in_recovery() OR count(*) = 0
            THEN 'fence: this server is a standby, or its data is stale' END::int
        FROM {leases} WHERE lease_name = $lease AND fence_token >= $token";

    RESTORE_PLANNER = "SELECT {restore_planner}";
}

/// Precedes ROLLBACK. Unlike a query, it also works after a statement has failed.
pub(crate) const PROVE_ROLLBACK: &str = "ROLLBACK TO fence_begun";

/// What `Transactions::find_session` needs to find the transaction `tx_id`.
pub(crate) fn session(tx_id: &str) -> Values {
    values!(lock: lock_of(tx_id))
}

fn start(settings: &SessionSettings, tx_id: &str, opening: &Opening, access: &str) -> List {
    let check = settings.checks_clients.then(|| milliseconds(CLIENT_CHECK_INTERVAL).to_string());
    let is_chosen = opening.is_isolation_chosen;
    let level = is_chosen.then(|| format!("ISOLATION LEVEL {} ", opening.isolation.level()));
    List::text(format!("SET TRANSACTION {}{access}", level.unwrap_or_default()))
        .and(&[BEGIN_ON_DRIVER], &values!(..session(tx_id), check: check, is_chosen: is_chosen))
        .then(timeouts(settings, opening, true))
}

/// Follows the BEGIN of a fenced transaction.
pub(crate) fn begin(
    tables: &Tables,
    settings: &SessionSettings,
    id: &Identity,
    tx_id: &str,
    opening: &Opening,
) -> String {
    start(settings, tx_id, opening, "READ WRITE")
        .and(&[GUARD, WRITE_RECEIPT], &guard_values(tables, id, tx_id, true))
        .then(citus::force_two_phase(tables))
        .and_text("SAVEPOINT fence_begun")
        .inline(tables)
}

/// Follows the BEGIN of a read. It unlocks the lease table, so that a long read blocks no
/// migration.
pub(crate) fn begin_read(
    tables: &Tables,
    settings: &SessionSettings,
    id: &Identity,
    tx_id: &str,
    opening: &Opening,
) -> String {
    start(settings, tx_id, opening, "READ ONLY")
        .and(&[RESTORE_PLANNER], &Values::default())
        .and_text("SAVEPOINT fence_begun")
        .and(&[REQUIRE_PRIMARY], &id.values())
        .and_text("ROLLBACK TO fence_begun")
        .inline(tables)
}

/// What precedes COMMIT: the proof, and fence's own writes.
pub(crate) struct Closing {
    /// A step's result, which must be sent first with [`BIND_SECRET`].
    pub(crate) secret: Option<String>,
    pub(crate) sql: String,
}

pub(crate) fn closing(tables: &Tables, id: &Identity, tx_id: &str, lease: &LeaseAfter) -> Closing {
    let mut list = List::text("RELEASE fence_begun").then(citus::bulk::mark_on_driver(tables));
    let writes = lease.writes(id, tx_id);
    if !writes.items.is_empty() {
        list = list
            .and(&[BEFORE_WRITES, USE_FIRST_ROLE], &Values::default())
            .then(writes)
            .and(&[AFTER_WRITES], &Values::default());
    }
    Closing { secret: list.secret().map(str::to_owned), sql: list.inline(tables) }
}

/// Whether [`begin`] has failed because of its fencing check.
pub(crate) fn is_rejected(error: &sqlx::Error) -> bool {
    has_raised(error, "the lease is not held")
}

/// Whether an earlier statement of the transaction has failed.
pub(crate) fn is_aborted(error: &sqlx::Error) -> bool {
    code_of(error).as_deref() == Some(ABORTED)
}

/// How a transaction ends whose connection is closed after this error, without a COMMIT of fence.
pub(crate) fn end_after(error: sqlx::Error) -> End {
    match code_of(&error).as_deref() {
        Some(OUTSIDE | NO_SUCH_SAVEPOINT) => End::early(ENDED_EARLY, error),
        Some(_) => End::rolled_back().in_place_of_commit("PostgreSQL rejected it", error),
        None => End::rolled_back().in_place_of_commit("the connection failed", error),
    }
}

/// Ends a transaction whose connection fence discards without sending COMMIT. If the transaction
/// has a receipt, the job has committed it, and that end is returned.
pub(crate) async fn abort(
    link: &mut Link<'_>,
    id: &Identity,
    tx_id: &str,
) -> sqlx::Result<Option<End>> {
    // A connection whose task the user has spawned stays open until its statement has ended.
    end_session(link, tx_id, true).await;
    let list = List::of(&[FIND_RECEIPT], &values!(..id.values(), mark: tx_id));
    Ok(link.read_primary(list).await?.row_with("mark").map(|_| End::early(ENDED_EARLY, None)))
}
