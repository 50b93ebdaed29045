//! What replaces session state behind a pooler in transaction mode.
//!
//! Such a session is not read-only, so a write after the job's own COMMIT or ROLLBACK is committed.
//! A rollback therefore has to prove its transaction, as a commit does.

use super::{
    Pg, milliseconds,
    session::{CLIENT_CHECK_PAUSE, Session},
    sql::send,
    transaction::{ENDED_EARLY, PROVE, why_refused},
};
use crate::backend::{End, Link, List, statements, values};

statements! {
    /// The server session outlives the transaction, so `began` identifies it within the session.
    BEGIN_POOLED = "
        SELECT {micros transaction_timestamp()} AS began, CASE WHEN $check <> '' THEN
            set_config('client_connection_check_interval', $check, true) END";

    /// A read has no ID.
    CHECK_OUTCOME = "SELECT $mark AS mark, txid_status(NULLIF($xid, 0)) AS status";
}

/// Follows BEGIN.
pub(super) fn begin(session: &Session) -> List {
    let interval = || milliseconds(CLIENT_CHECK_PAUSE).to_string();
    let values = values!(check: session.settings.checks_clients.then(interval));
    List::default().and_if(session.is_pooled(), &[BEGIN_POOLED], &values)
}

/// Rolls back, and reports an unknown outcome if the job had left its transaction.
pub(super) async fn roll_back(link: &mut Link<'_, Pg>, mark: &str) -> End {
    let mut has_left = false;
    // The first try may only receive the error of a statement that was dropped half-way.
    for echo in [format!("{mark}/1"), format!("{mark}/2")] {
        let values = values!(mark: echo, xid: link.session.xid);
        let list = List::text("SAVEPOINT fence_proof").and(&[PROVE], &values).and_text("ROLLBACK");
        match send(link, &list, "ROLLBACK").await {
            (found, Ok(())) if found.text("mark").is_ok_and(|it| it == Some(echo)) => {
                return End::rolled_back().reusable(true);
            }
            (_, Ok(())) => return End::unconfirmed(),
            (_, Err(error)) => has_left |= why_refused(&error) == ENDED_EARLY,
        }
    }
    let end = discard(link, mark).await;
    if has_left { End::unknown(ENDED_EARLY, None).reusable(end.reusable) } else { end }
}

/// Ends a failed transaction. It may be a later one, which the job has begun after its own COMMIT.
pub(super) async fn discard(link: &mut Link<'_, Pg>, mark: &str) -> End {
    let echo = format!("{mark}/3");
    let values = values!(mark: echo, xid: link.session.xid);
    let list = List::text("ROLLBACK").and(&[CHECK_OUTCOME], &values);
    let (found, result) = send(link, &list, "ROLLBACK").await;
    let has =
        |column: &str, value: &str| found.text(column).is_ok_and(|it| it.as_deref() == Some(value));
    match (result.is_ok() && has("mark", &echo), has("status", "committed")) {
        (false, _) => End::unconfirmed(),
        (_, true) => End::unknown(ENDED_EARLY, None).reusable(true),
        (_, false) => End::rolled_back().reusable(true),
    }
}
