//! Fenced transactions and reads on MySQL and MariaDB.
//!
//! Each of them sets a savepoint that is named by its mark. The savepoint dies with its
//! transaction, so that RELEASE proves which transaction a COMMIT would end.

use sqlx::{AssertSqlSafe, Database, Executor, MySql, MySqlConnection, Row};
use sqlx_core::transaction::TransactionManager;

use super::{
    super::{
        End, Identity, Isolation, LeaseAfter, NO_TRANSACTION, Opening, Tables, Transactions,
        WrongServer, run_outcome,
        statement::upsert::SELECT_SKIPPED,
        transaction::{AROUND_COMMIT, NESTED},
        transitions,
    },
    My, NOW, READ_ONLY, bytes, done,
    errors::{IN_DOUBT, NOT_COMMITTED, has_ended, number_of},
    leases::release,
    receipts,
    session::{IS_REPLICA, ISOLATION, Limits},
};

type Depth = <MySql as Database>::TransactionManager;

const ENDED_EARLY: &str = "the transaction had already ended, either rolled back by a deadlock or \
    committed by the job's own COMMIT, SET autocommit = 1, or TRUNCATE or other DDL (which is \
    rejected: use DELETE); later writes may have been committed without fencing";

impl Transactions for My {
    /// The savepoint is gone after an early COMMIT and after a deadlock: both look alike.
    const TELLS_EARLY_COMMITS: bool = false;

    async fn begin(
        conn: &mut MySqlConnection,
        limits: &mut Limits,
        tables: &Tables,
        id: &Identity,
        mark: &str,
        opening: &Opening,
    ) -> Result<bool, sqlx::Error> {
        // The expiry is looked at before the lock, because a refused guard must not hold it.
        let t = tables.leases();
        let live = format!(
            "FROM {t} FORCE INDEX (PRIMARY) WHERE lease_name = {} AND leased_until > {NOW}",
            bytes(id.name.as_str())
        );
        let (look, lease) = match opening.isolation {
            Isolation::ReadCommitted => (String::new(), format!("(SELECT lease_name {live})")),
            // Outside of the transaction, because at SERIALIZABLE the look would lock what renewals
            // write. COMMIT, because the look has begun a transaction.
            other => {
                let look = format!(
                    "SET @fence_lease = NULL; SELECT lease_name INTO @fence_lease {live}; COMMIT; \
                     SET TRANSACTION ISOLATION LEVEL {}; ",
                    other.level()
                );
                (look, "@fence_lease".to_owned())
            }
        };
        let sql = format!(
            "{}{}{look}START TRANSACTION READ WRITE; \
             SELECT 1 FROM {t} FORCE INDEX (uq_fence) \
                WHERE lease_name = {lease} AND fence_token = {} AND owner_token = {} \
                LOCK IN SHARE MODE; \
             {}SAVEPOINT {mark}",
            limits.set_for(opening),
            limits.identify(id),
            id.token,
            bytes(&id.owner.to_string()),
            if opening.receipt { receipts::insert(tables, id, mark) } else { String::new() },
        );
        Ok(!conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await?.is_empty())
    }

    async fn commit(
        conn: &mut MySqlConnection,
        limits: &mut Limits,
        tables: &Tables,
        id: &Identity,
        mark: &str,
        lease: LeaseAfter,
    ) -> End {
        match Depth::get_transaction_depth(conn) {
            0 => return End::unknown(NO_TRANSACTION, None),
            1 => {}
            _ => return Self::roll_back(conn, limits, mark).await.in_place_of_commit(NESTED, None),
        }
        let release = match lease {
            LeaseAfter::Held(_) => String::new(),
            LeaseAfter::Released => {
                let done = id.work.as_ref().map_or_else(String::new, |work| {
                    format!("{}; ", done::insert(tables, id, work))
                });
                let name = bytes(id.name.as_str());
                let succeeded = Some(run_outcome::SUCCEEDED);
                let tracked = transitions::appended(&transitions::in_commit::<Self>(tables, id));
                format!("{done}{}{tracked}; ", release(tables, &name, id.owner, succeeded))
            }
        };
        // A message ends at its first error: where the savepoint is gone, nothing is committed.
        let sql = format!("RELEASE SAVEPOINT {mark}; {release}COMMIT; {}", ask_session(mark));
        let error = match conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await {
            Ok(rows) => match is_as_made(&rows, mark) {
                Some(as_made) => return End::committed().reusable(as_made),
                None => {
                    let why = "COMMIT received the response to another query";
                    return End::lost_answer(why, None);
                }
            },
            Err(error) => error,
        };
        if has_ended(&error, mark) {
            let reusable = roll_back(conn, mark, false).await.reusable;
            End::unknown(ENDED_EARLY, error).reusable(reusable)
        } else if number_of(&error).is_some_and(|number| NOT_COMMITTED.contains(&number)) {
            let rolled_back = roll_back(conn, mark, false).await;
            rolled_back.in_place_of_commit("the server rejected the commit", error)
        } else if number_of(&error).is_some_and(|number| IN_DOUBT.contains(&number)) {
            // Not looked up: this server's receipts do not show what other servers have.
            End::unknown("COMMIT failed on this server, but may have been replicated", error)
        } else {
            End::lost_answer(AROUND_COMMIT, error)
        }
    }

    async fn skipped_duplicates(conn: &mut MySqlConnection) -> Result<u64, sqlx::Error> {
        conn.fetch_all(SELECT_SKIPPED).await?.first().ok_or(sqlx::Error::RowNotFound)?.try_get(0)
    }

    async fn roll_back(conn: &mut MySqlConnection, _limits: &mut Limits, mark: &str) -> End {
        if Depth::get_transaction_depth(conn) == 0 {
            return End::unknown(NO_TRANSACTION, None);
        }
        while Depth::get_transaction_depth(conn) > 1 {
            // The first try may only have received the error of a statement that was dropped
            // half-way.
            if Depth::rollback(conn).await.is_err() && Depth::rollback(conn).await.is_err() {
                return End::unconfirmed();
            }
        }
        roll_back(conn, mark, true).await
    }

    async fn begin_read(
        conn: &mut MySqlConnection,
        limits: &mut Limits,
        tables: &Tables,
        id: &Identity,
        mark: &str,
    ) -> Result<(), sqlx::Error> {
        // The lease is read in a transaction of its own, so that a long read blocks no migration.
        let sql = format!(
            "{}SELECT {IS_REPLICA}, COUNT(*) FROM {} WHERE lease_name = {} AND fence_token >= {}; \
             ROLLBACK; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; \
             START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY; SAVEPOINT {mark}",
            limits.set_for_read(),
            tables.leases(),
            bytes(id.name.as_str()),
            id.token,
        );
        let rows = conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await?;
        let server = rows.first().ok_or(sqlx::Error::RowNotFound)?;
        WrongServer::check(server.try_get::<i64, _>(0)? != 0, server.try_get::<i64, _>(1)? == 0)
    }

    async fn end_read(conn: &mut MySqlConnection, _limits: &mut Limits, mark: &str) -> End {
        match roll_back(conn, mark, true).await {
            End { is_unanswered: true, .. } => End::unknown("the connection failed", None),
            end => end,
        }
    }
}

/// `prove`: the message ends where the savepoint is gone, so that an early end is noticed.
async fn roll_back(conn: &mut MySqlConnection, mark: &str, mut prove: bool) -> End {
    let mut ended_early = false;
    for _ in 0..3 {
        let release = if prove { format!("RELEASE SAVEPOINT {mark}; ") } else { String::new() };
        let sql = format!("{release}ROLLBACK; UNLOCK TABLES; {}", ask_session(mark));
        match conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await {
            Ok(rows) => {
                let Some(as_made) = is_as_made(&rows, mark) else { break };
                let end = match ended_early {
                    true => End::unknown(ENDED_EARLY, None),
                    false => End::rolled_back(),
                };
                return end.reusable(as_made);
            }
            Err(error) if has_ended(&error, mark) => (prove, ended_early) = (false, true),
            // The first try may only have received the error of a statement that was dropped
            // half-way.
            Err(sqlx::Error::Database(_)) => {}
            _ => break,
        }
    }
    End::unconfirmed()
}

/// Stands at the end of a message: a statement that is dropped while sqlx prepares it leaves sqlx
/// in the middle of another answer.
fn ask_session(mark: &str) -> String {
    format!(
        "SELECT '{mark}', CAST(@@SESSION.{READ_ONLY} AND NOT @@autocommit \
            AND @@SESSION.{ISOLATION} = 'READ-COMMITTED' AS SIGNED)"
    )
}

/// Is the session as it was made? `None`: the answer is that to another statement.
fn is_as_made(rows: &[sqlx::mysql::MySqlRow], mark: &str) -> Option<bool> {
    let is_ours = |row: &&_| Row::try_get::<String, _>(*row, 0).is_ok_and(|found| found == mark);
    let row = rows.last().filter(is_ours)?;
    Some(row.try_get::<i64, _>(1).is_ok_and(|as_made| as_made == 1))
}
