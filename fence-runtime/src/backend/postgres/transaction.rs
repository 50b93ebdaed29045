//! Fenced transactions and reads on PostgreSQL.
//!
//! Each of them leaves a cursor behind that is named by its mark. The cursor dies with its
//! transaction, so that a `FETCH` from it proves which transaction a COMMIT would end.

use std::time::Duration;

use futures_util::StreamExt;
use sqlx::{AssertSqlSafe, Either, Executor, PgConnection, Postgres, Row, postgres::PgRow};
use sqlx_core::transaction::TransactionManager;

use super::{
    super::{
        End, Identity, LeaseAfter, NO_TRANSACTION, Opening, Tables, Transactions, WrongServer,
        run_outcome,
        transaction::{AROUND_COMMIT, NESTED},
        transitions,
    },
    IDLE_LIMIT, Pg, STALL_LIMIT, done,
    errors::{ABORTED, IDLE, NO_SUCH_CURSOR, REFUSED, code_of, is_in_doubt, is_refusal},
    leases::release,
    milliseconds, name_of, protect, receipts,
    session::Session,
    text,
};
use crate::limits::READ_IDLE_LIMIT;

type Depth = <Postgres as sqlx::Database>::TransactionManager;

/// Is the session still as it was made?
const IS_READ_ONLY: &str = "current_setting('default_transaction_read_only')";

const ENDED_EARLY: &str = "the job's own COMMIT or ROLLBACK had ended the transaction (or `CLOSE \
    ALL` had closed fence's cursor), and later writes may have been committed without fencing";

impl Transactions for Pg {
    const TELLS_EARLY_COMMITS: bool = true;

    async fn begin(
        conn: &mut PgConnection,
        session: &mut Session,
        tables: &Tables,
        id: &Identity,
        mark: &str,
        opening: &Opening,
    ) -> Result<bool, sqlx::Error> {
        let idle = Some(opening.idle_limit).filter(|idle| *idle != session.settings.idle_limit);
        let mut sql = format!(
            "{}BEGIN ISOLATION LEVEL {} READ WRITE; {}{}{}{}CALL {}({}, '{}', {}, '{mark}'); {}",
            session.restore(),
            opening.isolation.level(),
            set_local(IDLE_LIMIT, idle),
            set_local(STALL_LIMIT, idle.filter(|_| session.settings.ends_stalled_clients)),
            set_local("lock_timeout", opening.lock_limit),
            set_local("statement_timeout", opening.statement_limit),
            tables.name("fence_begin_v1"),
            text(id.name.as_str()),
            id.owner,
            id.token,
            protect::identify(tables, id),
        );
        if opening.receipt {
            sql += "; ";
            sql += &receipts::insert(tables, id, mark);
        }
        match conn.execute(sqlx::raw_sql(AssertSqlSafe(sql))).await {
            Ok(_) => Ok(true),
            Err(error) if code_of(&error).as_deref() == Some(REFUSED) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn commit(
        conn: &mut PgConnection,
        session: &mut Session,
        tables: &Tables,
        id: &Identity,
        mark: &str,
        lease: LeaseAfter,
    ) -> End {
        match Depth::get_transaction_depth(conn) {
            0 => return End::unknown(NO_TRANSACTION, None),
            1 => {}
            _ => {
                return Self::roll_back(conn, session, mark).await.in_place_of_commit(NESTED, None);
            }
        }
        let end = match lease {
            LeaseAfter::Held(_) => vec!["COMMIT".to_owned()],
            LeaseAfter::Released => {
                let done = id.work.iter().map(|work| done::insert(tables, id, work));
                let release = release(tables, &id.name, id.owner, Some(run_outcome::SUCCEEDED));
                let tracked = transitions::in_commit::<Self>(tables, id);
                done.chain([release]).chain(tracked).chain(["COMMIT".to_owned()]).collect()
            }
        };
        match prove_and_end(conn, mark, &end).await {
            Ok(reusable) => End::committed().reusable(reusable),
            // The server ends an idle session before it reads what comes next, here the COMMIT.
            Err(error) if code_of(&error).as_deref() == Some(IDLE) => {
                End::rolled_back().in_place_of_commit("PostgreSQL had ended it", error)
            }
            Err(error) if !is_refusal(&error) => End::lost_answer(AROUND_COMMIT, error),
            Err(error) if is_in_doubt(&error) => {
                End::unknown("the server could not determine the result of COMMIT", error)
            }
            Err(error) => {
                let rolled_back = Self::roll_back(conn, session, mark).await;
                match code_of(&error).as_deref() {
                    Some(NO_SUCH_CURSOR) => {
                        End::unknown(ENDED_EARLY, error).reusable(rolled_back.reusable)
                    }
                    _ => rolled_back.in_place_of_commit(why_refused(&error), error),
                }
            }
        }
    }

    async fn roll_back(conn: &mut PgConnection, _session: &mut Session, mark: &str) -> End {
        if Depth::get_transaction_depth(conn) == 0 {
            return End::unknown(NO_TRANSACTION, None);
        }
        // Each first try may only have received the error of a statement that was dropped half-way.
        while Depth::get_transaction_depth(conn) > 1 {
            if Depth::rollback(conn).await.is_err() && Depth::rollback(conn).await.is_err() {
                return End::unconfirmed();
            }
        }
        let (mut question, mut answer) = (1, roll_back(conn, mark, 1).await);
        if answer.is_err() {
            (question, answer) = (2, roll_back(conn, mark, 2).await);
        }
        // A COPY that was dropped half-way leaves sqlx one answer behind: is this the answer to the
        // last question?
        let expected = format!("{mark} {question}");
        let row = match answer {
            Ok(Some(row)) if row.try_get(0).is_ok_and(|found: &str| found == expected) => row,
            _ => return End::unconfirmed(),
        };
        let is = |column| row.try_get::<Option<bool>, _>(column).is_ok_and(|is| is == Some(true));
        let (committed, as_made) = (is(1), is(2));
        match committed {
            true => End::unknown(ENDED_EARLY, None).reusable(as_made),
            false => End::rolled_back().reusable(as_made),
        }
    }

    async fn begin_read(
        conn: &mut PgConnection,
        session: &mut Session,
        tables: &Tables,
        id: &Identity,
        mark: &str,
    ) -> Result<(), sqlx::Error> {
        // The lease is read in a transaction of its own, so that a long read blocks no migration.
        // Without the last query, SET TRANSACTION READ WRITE would undo READ ONLY.
        let sql = format!(
            "{}BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_is_in_recovery(), \
             NOT EXISTS (SELECT FROM {} WHERE lease_name = {} AND fence_token >= {}); END; \
             BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {}{}\
             DECLARE \"{mark}\" CURSOR FOR SELECT '{mark}'::text, {IS_READ_ONLY}; SELECT 1",
            session.restore(),
            tables.leases(),
            name_of(&id.name),
            id.token,
            set_local(IDLE_LIMIT, Some(READ_IDLE_LIMIT)),
            set_local(
                STALL_LIMIT,
                session.settings.ends_stalled_clients.then_some(READ_IDLE_LIMIT)
            ),
        );
        let rows = conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await?;
        let server = rows.first().ok_or(sqlx::Error::RowNotFound)?;
        WrongServer::check(server.try_get(0)?, server.try_get(1)?)
    }

    /// By ROLLBACK: a COMMIT would send notifications and create large objects, which a read-only
    /// transaction may make.
    async fn end_read(conn: &mut PgConnection, session: &mut Session, mark: &str) -> End {
        match prove_and_end(conn, mark, &["ROLLBACK".to_owned()]).await {
            Ok(reusable) => End::rolled_back().reusable(reusable),
            Err(error) if !is_refusal(&error) => End::unknown("the connection failed", error),
            Err(error) => {
                let reusable = Self::roll_back(conn, session, mark).await.reusable;
                End::unknown(why_refused(&error), error).reusable(reusable)
            }
        }
    }
}

fn why_refused(error: &sqlx::Error) -> &'static str {
    match code_of(error).as_deref() {
        Some(NO_SUCH_CURSOR) => ENDED_EARLY,
        Some(ABORTED) => "a statement in it had failed",
        _ => "PostgreSQL rejected it",
    }
}

/// Sets a limit for this transaction only.
fn set_local(name: &str, limit: Option<Duration>) -> String {
    limit.map_or_else(String::new, |limit| format!("SET LOCAL {name} = {}; ", milliseconds(limit)))
}

/// Ends the transaction by these statements if it is the one with this mark: otherwise the FETCH
/// fails, and what stands behind it in the message does not run. True: the session is still
/// read-only by itself.
async fn prove_and_end(
    conn: &mut PgConnection,
    mark: &str,
    end: &[String],
) -> Result<bool, sqlx::Error> {
    let sql = format!("FETCH \"{mark}\"; {}", end.join("; "));
    let (mut completed, mut as_made) = (0, None);
    let result = {
        let mut answers = conn.fetch_many(sqlx::raw_sql(AssertSqlSafe(sql)));
        loop {
            match answers.next().await {
                Some(Ok(Either::Left(_))) => completed += 1,
                Some(Ok(Either::Right(row)))
                    if row.try_get(0).is_ok_and(|found: &str| found == mark) =>
                {
                    as_made = Some(row.try_get::<&str, _>(1).is_ok_and(|found| found == "on"));
                }
                Some(Ok(Either::Right(_))) => {}
                Some(Err(error)) => break Err(error),
                None => break Ok(()),
            }
        }
    };
    match (result, as_made.filter(|_| completed == 1 + end.len())) {
        (Ok(()), Some(as_made)) => Ok(as_made),
        // The whole message was answered: the transaction has ended, and the connection failed
        // later.
        (Err(_), Some(_)) => Ok(false),
        (Ok(()), None) => {
            Err(sqlx::Error::Protocol("received the response to another query".into()))
        }
        (Err(error), None) => Err(error),
    }
}

/// Rolls back. Answers with the mark and the question's number; whether the transaction with this
/// mark had been committed before; and whether the session is still read-only by itself.
async fn roll_back(
    conn: &mut PgConnection,
    mark: &str,
    question: u8,
) -> Result<Option<PgRow>, sqlx::Error> {
    // `fence.committed` stays set if, and only if, that transaction is committed.
    let sql = format!(
        "ROLLBACK; SELECT '{mark} {question}', \
            current_setting('fence.committed', true) = '{mark}', {IS_READ_ONLY} = 'on'"
    );
    conn.fetch_optional(sqlx::raw_sql(AssertSqlSafe(sql))).await
}
