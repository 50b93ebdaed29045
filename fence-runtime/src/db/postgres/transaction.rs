//! Fenced transactions and reads on PostgreSQL.
//!
//! The row lock gives a fenced transaction its server-side ID, which proves before COMMIT that it
//! is still the same transaction. A read has no such ID, and leaves a cursor that ends with it.

use async_trait::async_trait;
use sqlx::Connection;

use super::{
    IDLE_TIMEOUT_SETTING, Pg, STALL_TIMEOUT_SETTING, citus,
    errors::{ABORTED, IDLE, NO_SUCH_CURSOR, OUTSIDE, code_of, is_in_doubt, is_refusal},
    milliseconds, pooled, protect,
    sql::send,
};
use crate::{
    base::limits::READ_IDLE_TIMEOUT,
    db::{
        End, Identity, LeaseAfter, Link, List, NO_TRANSACTION, Opening, Response, SessionSettings,
        Tables, Transactions, TypedLink, Values, WrongServer, fetch, has_raised, hidden_sqlx,
        receipts::WRITE_RECEIPT,
        response::out_of_step,
        statements,
        transaction::{AROUND_COMMIT, NESTED},
        values,
    },
};

statements! {
    /// Makes cached plans use an index, for about 4 % of a transaction's CPU time. Choosing the
    /// index in an argument instead, so that a transaction begins with two statements, saved none.
    USE_INDEXES = "SELECT {use_indexes}";

    /// The same. It also reads the session's settings, and then sets the timeouts that are not NULL
    /// for this transaction. PostgreSQL 15 would count each value of a `SET LOCAL` as a statement.
    SET_LIMITS = "
        SELECT {use_indexes}, {session_settings} AS settings, concat(
            CASE WHEN $idle <> '' THEN
                set_config('idle_in_transaction_session_timeout', $idle, true) END,
            CASE WHEN $stall <> '' THEN set_config('tcp_user_timeout', $stall, true) END,
            CASE WHEN $lock <> '' THEN set_config('lock_timeout', $lock, true) END,
            CASE WHEN $statement <> '' THEN set_config('statement_timeout', $statement, true) END)";

    /// The fencing check. It tests the expiry before the lock, because a rejected check must not
    /// take it, and after the lock, because the wait may have been long. `$setting` names the lease
    /// to triggers. `fence.committed` stays set only if this transaction commits, and never
    /// behind a transaction pooler. The advisory lock only shows which sessions the owner has.
    pub(super) GUARD = "
        WITH held AS MATERIALIZED (
            SELECT leased_until FROM {leases} WHERE lease_name = $lease AND owner_token = $owner
                AND fence_token = $token AND leased_until > {clock} FOR KEY SHARE)
        SELECT CASE WHEN count(*) = 0 THEN 'fence: the lease is not held' END::int,
            txid_current() AS xid, pg_backend_pid() AS session, current_setting('role') AS role,
            set_config($setting, $lease, true),
            pg_try_advisory_xact_lock_shared(hashtextextended($owner, 0)),
            set_config('fence.committed', $mark, $is_pooled = 1), {restore_planner}
        FROM held WHERE leased_until > {clock}";

    PROVE = "
        SELECT CASE WHEN txid_current_if_assigned() IS DISTINCT FROM $xid
                THEN 'fence: this is another transaction' END::int,
            $mark AS mark, current_setting('default_transaction_read_only') AS read_only";

    /// The same before fence's own writes. They run as the role that began the transaction,
    /// because the job may have switched to one that cannot write fence's tables.
    PROVE_BEFORE_WRITES = "
        SELECT CASE WHEN txid_current_if_assigned() IS DISTINCT FROM $xid
                THEN 'fence: this is another transaction' END::int,
            $mark AS mark, current_setting('default_transaction_read_only') AS read_only,
            {use_indexes}, {no_bitmaps}, set_config('fence.role', current_setting('role'), true),
            set_config('role', $role, true)";

    /// Precedes fence's own writes in a transaction of another driver.
    pub(super) BEFORE_WRITES = "
        SELECT {use_indexes}, {no_bitmaps},
            set_config('fence.role', current_setting('role'), true)";

    /// The job's deferred triggers run at COMMIT, with the job's settings.
    pub(super) AFTER_WRITES = "
        SELECT {restore_planner}, {restore_bitmaps},
            set_config('role', current_setting('fence.role'), true)";

    pub(super) CHECK_SESSION = "
        SELECT $mark AS mark, current_setting('default_transaction_read_only') AS read_only,
            current_setting('fence.committed', true) AS committed";

    CHECK_SERVER = "
        SELECT pg_is_in_recovery()::int AS is_standby, pg_backend_pid() AS session,
            (SELECT fence_token FROM {leases} WHERE lease_name = $lease) AS token";

    /// The session of another role shows no wait event, and counts as executing. With `$began`, a
    /// session counts as gone once it has left the transaction that began then.
    FIND_SESSION = "
        SELECT (wait_event_type IS DISTINCT FROM 'Client')::int AS is_executing
        FROM pg_stat_get_activity($session::int) WHERE pid <> pg_backend_pid()
            AND ($began IS NULL OR (state = 'idle' OR {micros xact_start} <> $began) IS NOT TRUE)";

    /// The same for a transaction of another driver, whose process ID fence does not know.
    FIND_BY_LOCK = "SELECT 1 AS is_executing FROM {advisory_locks} k WHERE k.key = $lock";

    FIND_IDLE = "
        SELECT {micros clock_timestamp()} - {micros state_change} AS idle_us
        FROM pg_stat_get_activity($session::int) WHERE state LIKE 'idle in transaction%'";

    FIND_IDLE_BY_LOCK = "
        SELECT {micros clock_timestamp()} - {micros a.state_change} AS idle_us
        FROM {advisory_locks} k, pg_stat_get_activity(k.pid) a
        WHERE k.key = $lock AND a.state LIKE 'idle in transaction%'";
}

pub(super) const ENDED_EARLY: &str = "the job's own COMMIT or ROLLBACK had ended the transaction, \
    and later writes may have been committed without fencing";

#[async_trait]
impl Transactions for Pg {
    fn detects_early_commits(&self) -> bool {
        true
    }

    async fn begin(
        &self,
        link: &mut Link<'_>,
        id: &Identity,
        tx_id: &str,
        opening: &Opening,
    ) -> sqlx::Result<Option<Values>> {
        let link = &mut link.typed::<Self>();
        let values = guard_values(link.tables, id, tx_id, link.session.is_pooled());
        let mut before = link.session.restore_if_likely();
        let found = loop {
            let list = before
                .and_text(format!("BEGIN ISOLATION LEVEL {} READ WRITE", opening.isolation.level()))
                .then(pooled::begin(link.session))
                .then(set_timeouts(link, opening))
                .and(&[GUARD], &values)
                .and_if(opening.receipt, &[WRITE_RECEIPT], &values)
                .then(citus::force_two_phase(link.tables))
                .then(pooled::begun(link.session));
            let found = match send(link, &list, "ROLLBACK").await {
                (_, Err(error)) if has_raised(&error, "the lease is not held") => return Ok(None),
                (found, result) => result.map(|()| found)?,
            };
            if link.session.confirm(found.text("settings")?) {
                break found;
            }
            // A restored session needs no confirmation, so the loop runs at most twice.
            before = List::text("ROLLBACK").then(link.session.restore());
        };
        link.session.xid = found.int("xid")?.ok_or_else(out_of_step)?;
        link.session.role = found.text("role")?.ok_or_else(out_of_step)?;
        session_in(&found).map(Some)
    }

    async fn commit(
        &self,
        link: &mut Link<'_>,
        id: &Identity,
        tx_id: &str,
        lease: &LeaseAfter,
    ) -> End {
        let link = &mut link.typed::<Self>();
        match hidden_sqlx::depth(link.conn) {
            0 => return ended_by_sqlx(link.session),
            1 => {}
            _ => {
                return self
                    .roll_back(&mut link.erased(), tx_id)
                    .await
                    .in_place_of_commit(NESTED, None);
            }
        }
        // The savepoint keeps the job's writes if the job has deallocated the statements.
        let values = values!(mark: tx_id, xid: link.session.xid, role: link.session.role);
        let list = List::text("SAVEPOINT fence_proof").then(citus::bulk::mark(link.tables));
        // In a subtransaction at SERIALIZABLE, deleted rows keep their predicate locks. Three of
        // those become a lock on the page, which has the steps of other leases.
        let outermost = if link.session.is_pooled() { "fence_begun" } else { "fence_proof" };
        let writes = lease.writes(id, tx_id);
        let list = match writes.items.is_empty() {
            true => list.and(&[PROVE], &values),
            false => (list.and(&[PROVE_BEFORE_WRITES], &values))
                .and_text(format!("RELEASE {outermost}"))
                .then(writes)
                .and(&[AFTER_WRITES], &values),
        };
        let undo = "ROLLBACK TO fence_proof; RELEASE fence_proof";
        let sent = send(link, &list.and_text("COMMIT"), undo).await;
        citus::bulk::warn_if_unmarked(link.tables, id, &sent.0);
        let is_proven = sent.0.text("mark").is_ok_and(|it| it.as_deref() == Some(tx_id));
        match confirm(sent, link, tx_id) {
            Ok(reusable) => End::committed().reusable(reusable),
            // The server ends an idle session before it reads what comes next, here the COMMIT.
            Err(error) if code_of(&error).as_deref() == Some(IDLE) => {
                End::rolled_back().in_place_of_commit("PostgreSQL had ended it", error)
            }
            Err(error) if !is_refusal(&error) => End::lost_response(AROUND_COMMIT, error),
            Err(error)
                if is_in_doubt(&error) && !citus::has_failed_to_prepare(link.tables, &error) =>
            {
                End::unknown("the server could not determine the result of COMMIT", error)
            }
            Err(error) => {
                match (after_refusal(link, tx_id, is_proven).await, why_refused(&error)) {
                    // The connection may be another one, with other prepared statements.
                    (_, ENDED_EARLY) => End::early(ENDED_EARLY, error),
                    (rolled_back, why) => rolled_back.in_place_of_commit(why, error),
                }
            }
        }
    }

    async fn roll_back(&self, link: &mut Link<'_>, tx_id: &str) -> End {
        let link = &mut link.typed::<Self>();
        let TypedLink { conn, tables, session } = link;
        if !conn.is_in_transaction() {
            return ended_by_sqlx(session);
        }
        // Each first try may only have received the error of a statement that was dropped half-way.
        while hidden_sqlx::depth(*conn) > 1 {
            if hidden_sqlx::rollback(*conn).await.is_err()
                && hidden_sqlx::rollback(*conn).await.is_err()
            {
                return End::unconfirmed();
            }
        }
        if session.is_pooled() {
            return pooled::roll_back(link, tx_id, false).await;
        }
        for echo in [format!("{tx_id}/1"), format!("{tx_id}/2")] {
            let check = CHECK_SESSION.inline(tables, &values!(mark: echo));
            let Ok(rows) = fetch(*conn, &format!("ROLLBACK; {check}")).await else { continue };
            let has = |column: &str, value: &str| {
                rows.first().is_some_and(|row| row.text(column).is_ok_and(|it| it == value))
            };
            return match (has("mark", &echo), has("committed", tx_id)) {
                // A COPY that was dropped half-way leaves sqlx one response behind.
                (false, _) => End::unconfirmed(),
                (_, true) => End::early(ENDED_EARLY, None).reusable(has("read_only", "on")),
                (_, false) => End::rolled_back().reusable(has("read_only", "on")),
            };
        }
        End::unconfirmed()
    }

    async fn begin_read(&self, link: &mut Link<'_>, id: &Identity) -> sqlx::Result<Values> {
        let link = &mut link.typed::<Self>();
        let stall = link.session.settings.ends_stalled_clients.then_some(STALL_TIMEOUT_SETTING);
        let timeouts = ([IDLE_TIMEOUT_SETTING].into_iter().chain(stall))
            .map(|it| List::text(format!("SET LOCAL {it} = {}", milliseconds(READ_IDLE_TIMEOUT))));
        // The lease is read in a transaction of its own, so that a long read blocks no migration.
        // Without the last query, SET TRANSACTION READ WRITE would undo READ ONLY.
        let list = (link.session.restore())
            .and_text("BEGIN ISOLATION LEVEL READ COMMITTED")
            .and(&[USE_INDEXES, CHECK_SERVER], &id.values())
            .and_text("END; BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
            .then(timeouts.collect())
            .then(pooled::begin(link.session))
            .and_text("DECLARE fence_read CURSOR FOR SELECT 1; SELECT 1");
        let (found, result) = send(link, &list, "ROLLBACK").await;
        result?;
        let is_behind = found.int("token")? < Some(id.token.get());
        WrongServer::check(found.int("is_standby")? == Some(1), is_behind)?;
        session_in(&found)
    }

    /// By ROLLBACK: a COMMIT would send notifications and create large objects, which a read-only
    /// transaction may make.
    async fn end_read(&self, link: &mut Link<'_>, tx_id: &str) -> End {
        let link = &mut link.typed::<Self>();
        let check = CHECK_SESSION.inline(link.tables, &values!(mark: tx_id));
        let list = List::text(format!("FETCH fence_read; {check}; ROLLBACK"));
        match confirm(send(link, &list, "ROLLBACK").await, link, tx_id) {
            Ok(reusable) => End::rolled_back().reusable(reusable),
            Err(error) if !is_refusal(&error) => End::unknown("the connection failed", error),
            Err(error) => {
                let reusable = after_refusal(link, tx_id, true).await.reusable;
                End::unknown(why_refused(&error), error).reusable(reusable)
            }
        }
    }

    fn contain(&self, link: &mut Link<'_>) {
        let link = &mut link.typed::<Self>();
        if link.session.is_pooled() {
            pooled::contain(link.conn);
        }
    }

    /// A role that the pool's hook has set may not see the sessions of the login role.
    fn find_session(&self, tables: &Tables, session: &Values) -> List {
        let find = if session.has("lock") {
            FIND_BY_LOCK
        } else if tables.topology.is_distributed() {
            citus::FIND_CITUS_SESSION
        } else {
            FIND_SESSION
        };
        List::text("SET LOCAL ROLE NONE").and(&[find], session)
    }

    fn find_idle_session(&self, session: &Values) -> List {
        let find = if session.has("lock") { FIND_IDLE_BY_LOCK } else { FIND_IDLE };
        List::text("SET LOCAL ROLE NONE").and(&[find], session)
    }
}

/// Ends a transaction whose last message the server has rejected. That may have ended it already.
async fn after_refusal(link: &mut TypedLink<'_, Pg>, tx_id: &str, is_proven: bool) -> End {
    match link.session.is_pooled() && is_proven {
        true => pooled::roll_back(link, tx_id, true).await,
        false => Pg.roll_back(&mut link.erased(), tx_id).await,
    }
}

/// The values of `FIND_SESSION`.
fn session_in(begun: &Response) -> sqlx::Result<Values> {
    Ok(values!(session: begun.int("session")?, began: begun.int("began")?))
}

fn why_refused(error: &sqlx::Error) -> &'static str {
    match code_of(error).as_deref() {
        Some(NO_SUCH_CURSOR | OUTSIDE) => ENDED_EARLY,
        _ if has_raised(error, "fence: this is another transaction") => ENDED_EARLY,
        Some(ABORTED) => "a statement in it had failed",
        _ => "PostgreSQL rejected it",
    }
}

/// The values of `GUARD`. If the session `is_shared`, the statement leaves no setting in it.
pub(super) fn guard_values(tables: &Tables, id: &Identity, tx_id: &str, is_shared: bool) -> Values {
    values!(..id.values(), mark: tx_id, setting: protect::setting(tables), is_pooled: is_shared)
}

fn set_timeouts(link: &TypedLink<'_, Pg>, opening: &Opening) -> List {
    // A hook may have removed the session's idle timeout, and the fencing check needs one.
    let is_set = !(link.session.is_pooled() || link.session.is_unconfirmed())
        && opening.idle_limit == link.session.settings.idle_limit;
    timeouts(&link.session.settings, opening, !is_set)
}

/// Precedes `GUARD`.
pub(super) fn timeouts(settings: &SessionSettings, opening: &Opening, sets_idle: bool) -> List {
    let (lock, statement) = (opening.lock_limit, opening.statement_limit);
    let idle = sets_idle.then_some(opening.idle_limit);
    let stall = idle.filter(|_| settings.ends_stalled_clients);
    if idle.or(lock).or(statement).is_none() {
        return List::of(&[USE_INDEXES], &Values::default());
    }
    let [idle, stall, lock, statement] =
        [idle, stall, lock, statement].map(|limit| limit.map(|it| milliseconds(it).to_string()));
    List::of(&[SET_LIMITS], &values!(idle: idle, stall: stall, lock: lock, statement: statement))
}

/// Checks that the response belongs to the message that ends this transaction. Returns whether the
/// connection can be reused: it may have failed after the last result.
fn confirm(
    (found, result): (Response, sqlx::Result<()>),
    link: &TypedLink<'_, Pg>,
    tx_id: &str,
) -> sqlx::Result<bool> {
    if !found.is_complete() || found.text("mark")?.as_deref() != Some(tx_id) {
        return result.and(Err(out_of_step()));
    }
    let is_intact = link.session.is_pooled() || found.text("read_only")?.as_deref() == Some("on");
    Ok(result.is_ok() && is_intact)
}

/// Behind a pooler, the job's writes since that end have been committed one by one.
fn ended_by_sqlx(session: &super::session::Session) -> End {
    if session.is_pooled() {
        End::early(NO_TRANSACTION, None)
    } else {
        End::unknown(NO_TRANSACTION, None)
    }
}
