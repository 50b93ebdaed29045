//! Fenced transactions and reads on SQLite.

use async_trait::async_trait;
use std::time::Duration;

use sqlx::{Connection, Executor, SqlSafeStr, SqliteConnection};
use tokio::time::{Instant, sleep};

use super::{
    Lite,
    errors::{is_busy, is_outside},
    sql::send,
    writers,
};
use crate::{
    base::limits::BUSY_COMMIT_TIMEOUT,
    db::{
        End, Identity, LeaseAfter, Link, List, NO_TRANSACTION, Opening, Response, Transactions,
        TypedLink, Values, hidden_sqlx, receipts::WRITE_RECEIPT, statements, transaction::NESTED,
        values,
    },
};

statements! {
    /// The fencing check. It also renews the lease, because no other connection can until COMMIT.
    /// Triggers recognize a fenced transaction by the negative `renewed_at`.
    GUARD = "
        UPDATE {leases} SET leased_until = max(leased_until, {now} + $ttl), renewed_at = -{now}
        WHERE lease_name = $lease AND owner_token = $owner AND fence_token = $token
            AND leased_until > {now}";

    /// Precedes COMMIT. It renews the lease again, and makes `renewed_at` positive. The expiry does
    /// not matter here, because nobody can have taken over since the check.
    PROVE = "
        UPDATE {leases} SET leased_until = max(leased_until, {now} + $ttl), renewed_at = {now}
        WHERE lease_name = $lease AND owner_token = $owner AND fence_token = $token";
}

const BUSY_COMMIT_RETRY_DELAY: Duration = Duration::from_millis(20);
/// When [`send_after_job`] first repeats a request.
const FIRST_RESEND_DELAY: Duration = Duration::from_millis(250);

const CRASHED: &str = "sqlx's thread for this connection has crashed, as it does when a table gets \
                       a new column after a `SELECT *`";
const ENDED_EARLY: &str = "the job's own COMMIT or ROLLBACK, or a statement that rolls back, had \
                           ended the transaction";
const LEFT: &str = "the job changed the lease row, or removed fence's hooks and sent its own \
                    COMMIT";

/// Why a commit is refused, and SQLite's error: the transaction is to be rolled back.
type Refusal = (&'static str, Option<sqlx::Error>);

#[async_trait]
impl Transactions for Lite {
    /// The hooks let no COMMIT but fence's own pass.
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
        let values = values!(..id.values(), ttl: opening.ttl, mark: tx_id);
        let list = List::of(&[GUARD], &values).and_if(opening.receipt, &[WRITE_RECEIPT], &values);
        link.session.turn = writers::await_turn(link).await?;
        if let Some(turn) = &mut link.session.turn {
            turn.yield_to_others().await;
        }
        begin(link, "BEGIN IMMEDIATE").await?;
        link.tables.writers.advance();
        Ok((send(link, list).await?.changed(GUARD) > 0).then(Values::default))
    }

    async fn commit(
        &self,
        link: &mut Link<'_>,
        id: &Identity,
        tx_id: &str,
        lease: &LeaseAfter,
    ) -> End {
        let link = &mut link.typed::<Self>();
        let _turn = link.session.turn.take();
        match commit(link, id, tx_id, lease).await {
            Ok(end) => end,
            Err((why, error)) => {
                self.roll_back(&mut link.erased(), tx_id).await.in_place_of_commit(why, error)
            }
        }
    }

    async fn roll_back(&self, link: &mut Link<'_>, _tx_id: &str) -> End {
        let link = &mut link.typed::<Self>();
        let _turn = link.session.turn.take();
        // Closing the connection rolls back.
        if has_crashed(link).await {
            return End::rolled_back();
        }
        roll_back(link).await
    }

    async fn begin_read(&self, link: &mut Link<'_>, _id: &Identity) -> sqlx::Result<Values> {
        let link = &mut link.typed::<Self>();
        begin(link, "BEGIN").await?;
        // The savepoint dies with this transaction: without a write to commit, no hook would notice
        // its end.
        link.conn.execute("PRAGMA query_only = 1; SAVEPOINT fence_read").await?;
        Ok(Values::default())
    }

    async fn end_read(&self, link: &mut Link<'_>, _tx_id: &str) -> End {
        let link = &mut link.typed::<Self>();
        let intact = match send_after_job(link, List::text("ROLLBACK TO fence_read")).await {
            Err(error @ sqlx::Error::WorkerCrashed) => return End::unknown(CRASHED, error),
            proof => proof.is_ok() && hidden_sqlx::depth(link.conn) == 1,
        };
        let reusable = roll_back(link).await.reusable;
        match intact {
            true => End::rolled_back().reusable(reusable),
            false => End::unknown(ENDED_EARLY, None).reusable(reusable),
        }
    }
}

async fn roll_back(TypedLink { conn, session, .. }: &mut TypedLink<'_, Lite>) -> End {
    // Every end that the hooks have noticed has changed their state.
    let is_noticed = !session.hooks.is_closed();
    let depth = hidden_sqlx::depth(*conn);
    if depth == 0 && !is_noticed {
        return End::unknown(NO_TRANSACTION, None);
    }
    // BEGIN succeeds only if the job's transaction has ended. sqlx may still count that
    // transaction, and then has the new one to roll back.
    let has_ended = conn.execute("BEGIN").await.is_ok();
    let left = has_ended && !is_noticed;
    if has_ended && depth > 1 {
        // The savepoints that sqlx counts are gone, and so will be the connection.
        return if left { End::unknown(LEFT, None) } else { End::rolled_back() };
    }
    while conn.is_in_transaction() {
        if hidden_sqlx::rollback(*conn).await.is_err() {
            return End::unconfirmed();
        }
    }
    // Depth 0 inside a transaction: a future of fence's was dropped half-way.
    match conn.execute("ROLLBACK").await {
        Ok(_) => {}
        Err(error) if is_outside(&error) => {}
        Err(_) => return End::unconfirmed(),
    }
    match conn.execute("PRAGMA query_only = 0").await {
        Ok(_) if left => End::unknown(LEFT, None),
        // Another connection in the place of this one does not have the hooks.
        Ok(_) => End::rolled_back().reusable(depth > 0),
        Err(_) => End::unconfirmed(),
    }
}

/// Sends the first request after the job's statements, which must be safe to repeat. If one of them
/// has made sqlx's thread panic, a request that was sent during the panic never gets a response.
/// A later one fails at once.
async fn send_after_job(link: &mut TypedLink<'_, Lite>, list: List) -> sqlx::Result<Response> {
    let mut timeout = FIRST_RESEND_DELAY;
    loop {
        match tokio::time::timeout(timeout, send(link, list.clone())).await {
            Ok(response) => return response,
            Err(_) => timeout *= 2,
        }
    }
}

/// Also waits for the requests that are queued for the connection's thread.
async fn has_crashed(link: &mut TypedLink<'_, Lite>) -> bool {
    matches!(send_after_job(link, List::text("SELECT 1")).await, Err(sqlx::Error::WorkerCrashed))
}

async fn begin(link: &mut TypedLink<'_, Lite>, statement: &'static str) -> sqlx::Result<()> {
    link.session.hooks.close();
    hidden_sqlx::begin(link.conn, Some(statement.into_sql_str())).await
}

async fn commit(
    link: &mut TypedLink<'_, Lite>,
    id: &Identity,
    tx_id: &str,
    lease: &LeaseAfter,
) -> Result<End, Refusal> {
    if !link.session.hooks.is_closed() {
        return Err((ENDED_EARLY, None));
    }
    // The rollback of a dropped savepoint may still be queued.
    if hidden_sqlx::depth(link.conn) > 1 && has_crashed(link).await {
        return Err((CRASHED, None));
    }
    match hidden_sqlx::depth(link.conn) {
        0 => return Ok(End::unknown(NO_TRANSACTION, None)),
        1 => {}
        _ => return Err((NESTED, None)),
    }
    let renewed = if let LeaseAfter::Held(ttl, _) = lease { Some(*ttl) } else { None };
    let proof = List::of(&[PROVE], &values!(..id.values(), ttl: renewed.unwrap_or_default()));
    let not_written = |error| match error {
        sqlx::Error::WorkerCrashed => (CRASHED, Some(error)),
        _ => ("its lease could not be written before COMMIT", Some(error)),
    };
    // Nobody else can have changed the row in a transaction that was never left.
    if send_after_job(link, proof).await.map_err(not_written)?.changed(PROVE) == 0 {
        return Ok(End::unknown(LEFT, None));
    }
    let record = if renewed.is_some() {
        "its step could not be recorded"
    } else {
        "its completion could not be written"
    };
    send(link, lease.writes(id, tx_id)).await.map_err(|error| (record, Some(error)))?;
    let (conn, hooks) = (&mut *link.conn, &link.session.hooks);
    if !hooks.open() {
        return Err((ENDED_EARLY, None));
    }
    // A reader can be in the way of the COMMIT: the transaction stays open, and COMMIT is repeated.
    let begun = Instant::now();
    while begun.elapsed() < BUSY_COMMIT_TIMEOUT {
        return match hidden_sqlx::commit(conn).await {
            Ok(()) if hooks.has_passed() => Ok(End { renewed, ..End::committed().reusable(true) }),
            // The COMMIT was that of another connection, or the hook had been taken off.
            Ok(()) => Ok(End::unknown(LEFT, None)),
            Err(error) if is_busy(&error) => {
                sleep(BUSY_COMMIT_RETRY_DELAY).await;
                continue;
            }
            Err(error) if is_outside(&error) => Ok(End::unknown(LEFT, error)),
            Err(error) if error.as_database_error().is_none() => {
                Ok(End::lost_response("SQLite's worker thread failed during COMMIT", error))
            }
            Err(error) if hooks.close_again() => Err(("SQLite rejected the commit", Some(error))),
            Err(error) => Ok(broken_off(conn, error).await),
        };
    }
    hooks.close();
    Err(("COMMIT timed out waiting for readers", None))
}

/// No room or an I/O error in the middle of a COMMIT: SQLite rolls back by itself and leaves no
/// transaction. But what was committed before that stays: the whole transaction, if only the
/// journal could not be deleted; or its part in one file, where several are attached, which no
/// receipt tells.
async fn broken_off(conn: &mut SqliteConnection, error: sqlx::Error) -> End {
    let attached = "SELECT count(*) FROM pragma_database_list WHERE name NOT IN ('main', 'temp')";
    match sqlx::query_scalar::<_, i64>(attached).fetch_one(conn).await {
        Ok(0) => {
            End::lost_response("SQLite aborted the COMMIT, and has most likely rolled back", error)
        }
        _ => End::unknown(
            "SQLite aborted the COMMIT, and may have committed in one of the attached files but \
             not in another",
            error,
        ),
    }
}
