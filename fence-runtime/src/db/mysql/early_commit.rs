//! Finds out why a transaction's savepoint is gone. A deadlock has committed nothing, so its work
//! is retried. After a commit by the job's own SQL, a retry would repeat the committed writes.

use sqlx::MySqlConnection;

use super::{My, errors::number_of, sql::send};
use crate::db::{List, TypedLink, Values, fetch, statements};

const READ_ONLY_TRANSACTION: u16 = 1792;

statements! {
    /// A commit or a ROLLBACK statement makes the session read-only again, so that the UPDATE
    /// fails. A deadlock does not.
    TRY_TO_WRITE = "
        SELECT @@autocommit + 0 AS autocommit;
        UPDATE {leases} SET lease_name = lease_name WHERE FALSE";
}

/// How many statements a session has run, also in procedures.
#[derive(Clone, Copy, Default)]
pub(super) struct Counters {
    /// START TRANSACTION and the other statements that always commit the open transaction. The
    /// server's counters of CREATE and DROP TABLE are no proof, because they include TEMPORARY.
    pub(super) implicit_commits: u64,
    pub(super) rollbacks: u64,
}

impl Counters {
    pub(super) async fn read(conn: &mut MySqlConnection) -> sqlx::Result<Self> {
        let sql = "SHOW SESSION STATUS WHERE Variable_name IN ('Com_rollback', 'Com_begin', \
            'Com_truncate', 'Com_alter_table', 'Com_rename_table', 'Com_create_index', \
            'Com_drop_index', 'Com_analyze', 'Com_optimize')";
        let mut counters = Self::default();
        for row in fetch(conn, sql).await? {
            let count: u64 = row.text("Value")?.parse().unwrap_or_default();
            match row.text("Variable_name")?.as_str() {
                "Com_rollback" => counters.rollbacks = count,
                _ => counters.implicit_commits += count,
            }
        }
        Ok(counters)
    }
}

/// Must precede fence's ROLLBACK. Returns false if the session shows no sign of a commit.
pub(super) async fn has_committed(link: &mut TypedLink<'_, My>) -> bool {
    let Ok(counted) = Counters::read(link.conn).await else { return false };
    let expected = std::mem::replace(&mut link.session.counters, counted);
    if counted.implicit_commits > expected.implicit_commits {
        return true;
    }
    // The error handler of a procedure has rolled back.
    if counted.rollbacks > expected.rollbacks {
        return false;
    }
    let (found, result) = send(link, &List::of(&[TRY_TO_WRITE], &Values::default())).await;
    matches!(found.int("autocommit"), Ok(Some(1)))
        || result.is_err_and(|error| number_of(&error) == Some(READ_ONLY_TRANSACTION))
}
