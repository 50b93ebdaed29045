//! What replaces session state behind a pooler in transaction mode.
//!
//! Such a session is not read-only, so a write outside the fenced transaction is committed. A
//! rollback therefore has to prove its transaction, as a commit does.

use futures_util::FutureExt;
use sqlx::{Connection, PgConnection, SqlStr};

use super::{
    Pg,
    errors::is_refusal,
    milliseconds,
    session::{CLIENT_CHECK_INTERVAL, Session},
    sql::send,
    transaction::{CHECK_SESSION, ENDED_EARLY},
};
use crate::db::{End, List, SessionSettings, TypedLink, hidden_sqlx, statements, values};

statements! {
    /// The server session outlives the transaction, so `began` identifies it within the session.
    BEGIN_POOLED = "
        SELECT {micros transaction_timestamp()} AS began, CASE WHEN $check <> '' THEN
            set_config('client_connection_check_interval', $check, true) END";
}

/// More than the errors that statements which were dropped half-way can leave on a connection.
const TRIES: usize = 4;

/// Follows BEGIN.
pub(super) fn begin(session: &Session) -> List {
    if session.is_pooled() { check_client(&session.settings) } else { List::default() }
}

/// Makes the server end a statement of this transaction when its client has gone.
pub(super) fn check_client(settings: &SessionSettings) -> List {
    let interval = || milliseconds(CLIENT_CHECK_INTERVAL).to_string();
    List::of(&[BEGIN_POOLED], &values!(check: settings.checks_clients.then(interval)))
}

/// Follows the fencing check. Unlike a query, this savepoint also identifies a failed transaction.
pub(super) fn begun(session: &Session) -> List {
    if session.is_pooled() { List::text("SAVEPOINT fence_begun") } else { List::default() }
}

/// Rolls back. Unless the transaction `is_proven`, the job may have left it, and the outcome is
/// then unknown.
pub(super) async fn roll_back(link: &mut TypedLink<'_, Pg>, tx_id: &str, is_proven: bool) -> End {
    let undo = if is_proven { "ROLLBACK" } else { "ROLLBACK TO fence_begun; ROLLBACK" };
    for echo in (0..TRIES).map(|number| format!("{tx_id}/{number}")) {
        let list = List::text(undo).and(&[CHECK_SESSION], &values!(mark: echo));
        match send(link, &list, "ROLLBACK").await {
            (found, Ok(())) if found.text("mark").is_ok_and(|it| it == Some(echo)) => {
                return End::rolled_back().reusable(true);
            }
            (_, Err(error)) if is_refusal(&error) => {}
            _ => return End::unconfirmed(),
        }
    }
    End::early(ENDED_EARLY, None)
}

/// sqlx rolls a failed or cancelled nested `begin()` back twice, and so ends the fenced
/// transaction. This queues a read-only one in its place, which fails the proof.
pub(super) fn contain(conn: &mut PgConnection) {
    for _ in 0..TRIES {
        if conn.is_in_transaction() {
            return;
        }
        // The first poll queues the statement. Dropping the future would queue its ROLLBACK.
        let mut begin =
            Box::pin(hidden_sqlx::begin(conn, Some(SqlStr::from_static("BEGIN READ ONLY"))));
        if begin.as_mut().now_or_never().is_none() {
            std::mem::forget(begin);
        }
    }
}
