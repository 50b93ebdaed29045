//! Fenced transactions and reads on MySQL and MariaDB.
//!
//! A savepoint ends with its transaction, so releasing it proves that the transaction is still
//! open. The random ID in `@fence_transaction` proves that the connection is still the same.

use async_trait::async_trait;
use sqlx::Connection;

use super::{
    My,
    early_commit::has_committed,
    errors::{IN_DOUBT, NOT_COMMITTED, number_of},
    sql::{CHECK_PRIMARY, DEMOTED, send},
};
use crate::db::{
    End, Identity, Isolation, LeaseAfter, Link, List, MAYBE_DEADLOCK, NO_TRANSACTION, Opening,
    Response, Tables, Transactions, TypedLink, Values, WrongServer, has_raised, hidden_sqlx,
    receipts::WRITE_RECEIPT,
    response::out_of_step,
    statements,
    transaction::{AROUND_COMMIT, NESTED},
    values,
};

statements! {
    /// The triggers of protected tables read the `@fence_held_*` variables. To save a statement,
    /// this and `COMMIT_PROOF` include the test of `CHECK_PRIMARY`.
    pub(super) IDENTIFY = "
        SET @fence_held_lease = $lease, @fence_held_token = $token, @fence_held_owner = $owner,
            @fence_transaction = $mark, completion_type = {if_primary}";

    /// Replaces `IDENTIFY` after the pool's hooks have run, and restores the session too.
    pub(super) RESUME = "
        SET {restore_session}, SESSION wait_timeout = $idle, {mark_session},
            @fence_held_lease = $lease, @fence_held_token = $token, @fence_held_owner = $owner,
            @fence_transaction = $mark, completion_type = {if_primary}";

    /// The fencing check. The subquery tests the expiry without a lock, so that a rejected check
    /// holds none, and a renewal can still write the row. The outer query must use only the columns
    /// of `uq_fence`, because InnoDB would otherwise lock the row's primary record too.
    pub(super) GUARD = "
        SELECT CONNECTION_ID() AS session
        FROM {leases} FORCE INDEX (uq_fence)
        WHERE lease_name = (SELECT lease_name FROM {leases} FORCE INDEX (PRIMARY)
            WHERE lease_name = $lease AND leased_until > {now})
        AND fence_token = $token AND owner_token = $owner LOCK IN SHARE MODE";

    /// Above READ COMMITTED, the expiry is tested in a transaction before the check. At
    /// SERIALIZABLE, the subquery of `GUARD` would lock.
    FIND_LIVE = "
        SELECT COUNT(*) INTO @fence_found FROM {leases} FORCE INDEX (PRIMARY)
        WHERE lease_name = $lease AND leased_until > {now}";

    GUARD_FOUND = "
        SELECT CONNECTION_ID() AS session
        FROM {leases} FORCE INDEX (uq_fence) WHERE lease_name = IF(@fence_found, $lease, NULL)
        AND fence_token = $token AND owner_token = $owner LOCK IN SHARE MODE";

    pub(super) LEAVE_PROOF = "SAVEPOINT fence_transaction_proof";

    /// Before a rollback, fails unless this is still the fenced transaction. `COMMIT_PROOF` does
    /// the same before a commit.
    PROVE = "
        RELEASE SAVEPOINT fence_transaction_proof;
        SET completion_type =
            IF(@fence_transaction <=> $mark, 'NO_CHAIN', 'fence_transaction_proof differs')";

    pub(super) COMMIT_PROOF = "
        RELEASE SAVEPOINT fence_transaction_proof;
        SET completion_type =
            IF(@fence_transaction <=> $mark, {if_primary}, 'fence_transaction_proof differs')";

    PROVE_READ = "RELEASE SAVEPOINT fence_transaction_proof";

    /// Ends a message, and echoes the ID: a statement that is dropped while sqlx prepares it leaves
    /// sqlx in the middle of another response.
    pub(super) CHECK_SESSION = "
        SELECT $mark AS mark, NOT @@autocommit
            AND /*!80000 @@transaction_read_only*//*M!100600 @@tx_read_only*/
            AND /*!80000 @@transaction_isolation*//*M!100600 @@tx_isolation*/ = 'READ-COMMITTED'
            AS is_unchanged, {if_primary} = 'NO_CHAIN' AS is_primary";

    CHECK_SERVER = "
        SELECT CONNECTION_ID() AS session
        FROM {leases} WHERE lease_name = $lease AND fence_token >= $token";

    /// The last row counts, so a session that has its lock but is hidden counts as executing.
    FIND_SESSION = "
        SELECT 1 AS is_executing FROM DUAL
        WHERE IS_USED_LOCK(CONCAT('fence_session_', $session)) = $session;
        SELECT COMMAND <> 'Sleep' AND COALESCE(STATE, '') NOT IN ('Sending to client',
            'Receiving from client', 'Writing to net', 'Reading from net') AS is_executing
        FROM information_schema.PROCESSLIST WHERE ID = $session AND ID <> CONNECTION_ID()";

    FIND_IDLE = "
        SELECT CAST(TIME AS SIGNED) * 1000000 AS idle_us FROM information_schema.PROCESSLIST
        WHERE ID = $session AND COMMAND = 'Sleep'";
}

const COMMITTED_EARLY: &str = "the job's own SQL had ended the transaction, by START TRANSACTION, \
    COMMIT, SET autocommit = 1, DDL or TRUNCATE (use DELETE), perhaps in a procedure; later writes \
    may have been committed without fencing";

#[async_trait]
impl Transactions for My {
    /// The savepoint is gone after an early COMMIT and after a deadlock: they can look alike.
    fn detects_early_commits(&self) -> bool {
        false
    }

    async fn begin(
        &self,
        link: &mut Link<'_>,
        id: &Identity,
        tx_id: &str,
        opening: &Opening,
    ) -> sqlx::Result<Option<Values>> {
        let link = &mut link.typed::<Self>();
        let idle = link.session.take_stale(opening);
        let values = values!(..id.values(), mark: tx_id, idle: idle);
        let identify = if idle.is_some() { RESUME } else { IDENTIFY };
        let mut list = link.session.set_for(opening).and(&[identify], &values);
        let mut guard = GUARD;
        if opening.isolation != Isolation::ReadCommitted {
            let level = format!("SET TRANSACTION ISOLATION LEVEL {}", opening.isolation.level());
            list = list.and(&[FIND_LIVE], &values).and_text("COMMIT").and_text(level);
            guard = GUARD_FOUND;
        }
        list = list.and_text("START TRANSACTION READ WRITE").and(&[guard], &values);
        open(link, list.and_if(opening.receipt, &[WRITE_RECEIPT], &values)).await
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
            0 => return End::unknown(NO_TRANSACTION, None),
            1 => {}
            _ => {
                return self
                    .roll_back(&mut link.erased(), tx_id)
                    .await
                    .in_place_of_commit(NESTED, None);
            }
        }
        let values = values!(mark: tx_id);
        let list = List::of(&[COMMIT_PROOF], &values).then(lease.writes(id, tx_id));
        let (found, result) =
            send(link, &list.and_text("COMMIT").and(&[CHECK_SESSION], &values)).await;
        let error = match result.and_then(|()| is_unchanged(&found, tx_id)) {
            // A COMMIT can wait behind `SET GLOBAL read_only` and then succeed.
            Ok(_) if found.int("is_primary").ok() != Some(Some(1)) => {
                return End::unknown(DEMOTED, None);
            }
            Ok(reusable) => return End::committed().reusable(reusable),
            Err(error) => error,
        };
        let is_in = |numbers: &[u16]| number_of(&error).is_some_and(|it| numbers.contains(&it));
        if has_ended(&error) {
            let end = if has_committed(link).await {
                End::early(COMMITTED_EARLY, None)
            } else {
                End::early(MAYBE_DEADLOCK, error)
            };
            let reusable = roll_back(link, tx_id, List::default()).await.reusable;
            end.reusable(reusable)
        } else if WrongServer::is(&error) || is_in(&NOT_COMMITTED) {
            let rolled_back = roll_back(link, tx_id, List::default()).await;
            rolled_back.in_place_of_commit("the server rejected the commit", error)
        } else if is_in(&IN_DOUBT) {
            // Not looked up: this server's receipts do not show what other servers have.
            End::unknown("COMMIT failed on this server, but may have been replicated", error)
        } else {
            End::lost_response(AROUND_COMMIT, error)
        }
    }

    async fn roll_back(&self, link: &mut Link<'_>, tx_id: &str) -> End {
        let link = &mut link.typed::<Self>();
        let conn = &mut *link.conn;
        if !conn.is_in_transaction() {
            return End::unknown(NO_TRANSACTION, None);
        }
        // Each first try may only have received the error of a statement that was dropped half-way.
        while hidden_sqlx::depth(conn) > 1 {
            if hidden_sqlx::rollback(conn).await.is_err()
                && hidden_sqlx::rollback(conn).await.is_err()
            {
                return End::unconfirmed();
            }
        }
        roll_back(link, tx_id, List::of(&[PROVE], &values!(mark: tx_id))).await
    }

    async fn begin_read(&self, link: &mut Link<'_>, id: &Identity) -> sqlx::Result<Values> {
        let link = &mut link.typed::<Self>();
        // The lease is read in a transaction of its own, so that a long read blocks no migration.
        let list = (link.session.set_for_read())
            .and(&[CHECK_PRIMARY, CHECK_SERVER], &id.values())
            .and_text("ROLLBACK; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            .and_text("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY");
        link.session.counters.rollbacks += 1;
        let session = open(link, list).await?;
        WrongServer::check(false, session.is_none()).map(|()| session.unwrap_or_default())
    }

    async fn end_read(&self, link: &mut Link<'_>, tx_id: &str) -> End {
        let link = &mut link.typed::<Self>();
        match roll_back(link, tx_id, List::of(&[PROVE_READ], &Values::default())).await {
            End { lacks_response: true, .. } => End::unknown("the connection failed", None),
            end => end,
        }
    }

    fn find_session(&self, _: &Tables, session: &Values) -> List {
        List::of(&[FIND_SESSION], session)
    }

    fn find_idle_session(&self, session: &Values) -> List {
        List::of(&[FIND_IDLE], session)
    }
}

/// Returns the server session, if the list has found the lease.
async fn open(link: &mut TypedLink<'_, My>, list: List) -> sqlx::Result<Option<Values>> {
    link.session.counters.implicit_commits += 1;
    let list = list.and(&[LEAVE_PROOF], &Values::default());
    let (found, result) = send(link, &list).await;
    Ok(result.and_then(|()| found.int("session"))?.map(|session| values!(session: session)))
}

/// If the `proof` fails, the transaction had ended earlier.
async fn roll_back(link: &mut TypedLink<'_, My>, tx_id: &str, mut proof: List) -> End {
    let mut end = End::rolled_back();
    for _ in 0..3 {
        let list = proof.clone().and_text("ROLLBACK; UNLOCK TABLES");
        let (found, result) = send(link, &list.and(&[CHECK_SESSION], &values!(mark: tx_id))).await;
        match result.and_then(|()| is_unchanged(&found, tx_id)) {
            Ok(reusable) => {
                link.session.counters.rollbacks += 1;
                return end.reusable(reusable);
            }
            Err(error) if has_ended(&error) => {
                proof = List::default();
                end = if has_committed(link).await {
                    End::early(COMMITTED_EARLY, None)
                } else {
                    End::unknown(MAYBE_DEADLOCK, None)
                };
            }
            // This may be the error of a statement that was dropped half-way.
            Err(sqlx::Error::Database(_)) => {}
            Err(_) => break,
        }
    }
    End::unconfirmed()
}

fn has_ended(error: &sqlx::Error) -> bool {
    has_raised(error, "fence_transaction_proof")
}

/// Whether the session still has fence's settings.
fn is_unchanged(found: &Response, tx_id: &str) -> sqlx::Result<bool> {
    match found.text("mark")?.as_deref() == Some(tx_id) {
        true => Ok(found.int("is_unchanged")? == Some(1)),
        false => Err(out_of_step()),
    }
}
