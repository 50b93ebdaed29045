//! Fenced transactions and reads on SQLite.

use std::{sync::Arc, time::Duration};

use sqlx::{AssertSqlSafe, Connection, Executor, SqlSafeStr, SqliteConnection};
use sqlx_core::transaction::TransactionManager;
use tokio::time::{Instant, sleep};

use super::{
    super::{
        End, Identity, LeaseAfter, NO_TRANSACTION, Opening, Tables, Transactions, run_outcome,
        transaction::NESTED, transitions,
    },
    Depth, Hooks, Lite, NOW, done,
    errors::{is_busy, is_outside},
    receipts,
};
use crate::limits::BUSY_COMMIT_LIMIT;

const BUSY_COMMIT_PAUSE: Duration = Duration::from_millis(20);

const ENDED_EARLY: &str = "the job's own COMMIT or ROLLBACK, or a statement that rolls back, had \
                           ended the transaction";
const LEFT: &str = "the job changed the lease row, or removed fence's hooks and sent its own \
                    COMMIT";

/// Why a commit is refused, and what SQLite said: the transaction is to be rolled back.
type Refusal = (&'static str, Option<sqlx::Error>);

impl Transactions for Lite {
    /// The hooks let no COMMIT but fence's own pass.
    const TELLS_EARLY_COMMITS: bool = true;

    async fn begin(
        conn: &mut SqliteConnection,
        hooks: &mut Arc<Hooks>,
        tables: &Tables,
        id: &Identity,
        mark: &str,
        opening: &Opening,
    ) -> Result<bool, sqlx::Error> {
        begin(conn, hooks, "BEGIN IMMEDIATE").await?;
        let guard = touch(conn, tables, id, LeaseAfter::Held(opening.ttl), true);
        if guard.await?.is_none() {
            return Ok(false);
        }
        if opening.receipt {
            receipts::insert(conn, tables, id, mark).await?;
        }
        Ok(true)
    }

    async fn commit(
        conn: &mut SqliteConnection,
        hooks: &mut Arc<Hooks>,
        tables: &Tables,
        id: &Identity,
        mark: &str,
        lease: LeaseAfter,
    ) -> End {
        match commit(conn, hooks, tables, id, lease).await {
            Ok(end) => end,
            Err((why, error)) => {
                Self::roll_back(conn, hooks, mark).await.in_place_of_commit(why, error)
            }
        }
    }

    async fn roll_back(conn: &mut SqliteConnection, hooks: &mut Arc<Hooks>, _mark: &str) -> End {
        // Every end that the hooks have noticed has changed their state.
        let is_noticed = !hooks.is_closed();
        let depth = depth(conn).await;
        if depth == 0 && !is_noticed {
            return End::unknown(NO_TRANSACTION, None);
        }
        // This fails inside of a transaction. Where something has ended that of the job, sqlx may
        // still count it, and has this one to roll back.
        let has_ended = conn.execute("BEGIN").await.is_ok();
        let left = has_ended && !is_noticed;
        if has_ended && depth > 1 {
            // The savepoints that sqlx counts are gone, and so will be the connection.
            return if left { End::unknown(LEFT, None) } else { End::rolled_back() };
        }
        while Depth::get_transaction_depth(conn) > 0 {
            if Depth::rollback(conn).await.is_err() {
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

    async fn begin_read(
        conn: &mut SqliteConnection,
        hooks: &mut Arc<Hooks>,
        _tables: &Tables,
        _id: &Identity,
        _mark: &str,
    ) -> Result<(), sqlx::Error> {
        begin(conn, hooks, "BEGIN").await?;
        // The savepoint dies with this transaction: without a write to commit, no hook would notice
        // its end.
        conn.execute("PRAGMA query_only = 1; SAVEPOINT fence_read").await.map(drop)
    }

    async fn end_read(conn: &mut SqliteConnection, hooks: &mut Arc<Hooks>, mark: &str) -> End {
        let intact = Depth::get_transaction_depth(conn) == 1
            && conn.execute("RELEASE SAVEPOINT fence_read").await.is_ok();
        let reusable = Self::roll_back(conn, hooks, mark).await.reusable;
        match intact {
            true => End::rolled_back().reusable(reusable),
            false => End::unknown(ENDED_EARLY, None).reusable(reusable),
        }
    }
}

/// How many transactions and savepoints sqlx counts, when it has rolled back those that were
/// dropped: that is only queued for the connection's thread, and the ping waits for it.
async fn depth(conn: &mut SqliteConnection) -> usize {
    if Depth::get_transaction_depth(conn) > 1 {
        // An error of the connection is met again by what follows.
        let _ = conn.ping().await;
    }
    Depth::get_transaction_depth(conn)
}

async fn begin(
    conn: &mut SqliteConnection,
    hooks: &Hooks,
    statement: &'static str,
) -> Result<(), sqlx::Error> {
    hooks.close();
    Depth::begin(conn, Some(statement.into_sql_str())).await
}

/// The guard, which runs at both ends of a fenced transaction: it renews the lease, or releases it
/// at the end of the last one. At the end the expiry does not matter, because nobody can have taken
/// over meanwhile.
async fn touch(
    conn: &mut SqliteConnection,
    tables: &Tables,
    id: &Identity,
    lease: LeaseAfter,
    is_begin: bool,
) -> Result<Option<Duration>, sqlx::Error> {
    // Triggers recognize a fenced transaction by a negative `renewed_at`.
    let sign = if is_begin { "-" } else { "" };
    let live = if is_begin { format!(" AND leased_until > {NOW}") } else { String::new() };
    let (change, ttl) = match lease {
        LeaseAfter::Held(ttl) => {
            (format!("max(leased_until, {NOW} + ?4), renewed_at = {sign}{NOW}"), Some(ttl))
        }
        LeaseAfter::Released => {
            let succeeded = run_outcome::SUCCEEDED;
            let ended = format!("outcome = '{succeeded}', ended_at = {NOW}, succeeded_at = {NOW}");
            (format!("0, renewed_at = abs(renewed_at), {ended}"), None)
        }
    };
    // With arguments, so that it is prepared once on each connection.
    let sql = format!(
        "UPDATE {} SET leased_until = {change} \
         WHERE lease_name = ?1 AND owner_token = ?2 AND fence_token = ?3{live} \
         RETURNING leased_until - {NOW}",
        tables.leases()
    );
    let mut query = sqlx::query_scalar(AssertSqlSafe(sql))
        .bind(id.name.as_str())
        .bind(id.owner.to_string())
        .bind(id.token.get());
    if let Some(ttl) = ttl {
        query = query.bind(i64::try_from(ttl.as_micros()).unwrap_or(i64::MAX));
    }
    let remaining: Option<i64> = query.fetch_optional(conn).await?;
    Ok(remaining.map(|us| Duration::from_micros(us.try_into().unwrap_or(0))))
}

async fn commit(
    conn: &mut SqliteConnection,
    hooks: &Hooks,
    tables: &Tables,
    id: &Identity,
    lease: LeaseAfter,
) -> Result<End, Refusal> {
    if !hooks.is_closed() {
        return Err((ENDED_EARLY, None));
    }
    match depth(conn).await {
        0 => return Ok(End::unknown(NO_TRANSACTION, None)),
        1 => {}
        _ => return Err((NESTED, None)),
    }
    let renewed = match touch(conn, tables, id, lease, false).await {
        // Nobody else can have changed the row in a transaction that was never left.
        Ok(None) => return Ok(End::unknown(LEFT, None)),
        Ok(renewed) => renewed,
        Err(error) => return Err(("its lease could not be written before COMMIT", Some(error))),
    };
    if matches!(lease, LeaseAfter::Released) && (id.work.is_some() || id.attempt.is_some()) {
        let done = id.work.iter().map(|work| done::insert(tables, id, work));
        let sql =
            done.chain(transitions::in_commit::<Lite>(tables, id)).collect::<Vec<_>>().join("; ");
        if let Err(error) = conn.execute(sqlx::raw_sql(AssertSqlSafe(sql))).await {
            return Err(("the completion record could not be written", Some(error)));
        }
    }
    if !hooks.open() {
        return Err((ENDED_EARLY, None));
    }
    // A reader can be in the way of the COMMIT: the transaction stays open, and COMMIT is repeated.
    let begun = Instant::now();
    while begun.elapsed() < BUSY_COMMIT_LIMIT {
        return match Depth::commit(conn).await {
            Ok(()) if hooks.has_passed() => Ok(End { renewed, ..End::committed().reusable(true) }),
            // The COMMIT was that of another connection, or the hook had been taken off.
            Ok(()) => Ok(End::unknown(LEFT, None)),
            Err(error) if is_busy(&error) => {
                sleep(BUSY_COMMIT_PAUSE).await;
                continue;
            }
            Err(error) if is_outside(&error) => Ok(End::unknown(LEFT, error)),
            Err(error) if error.as_database_error().is_none() => {
                Ok(End::lost_answer("SQLite's worker thread failed during COMMIT", error))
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
            End::lost_answer("SQLite aborted the COMMIT, and has most likely rolled back", error)
        }
        _ => End::unknown(
            "SQLite aborted the COMMIT, and may have committed in one of the attached files but \
             not in another",
            error,
        ),
    }
}
