//! What PostgreSQL's error codes mean here.

use sqlx::{
    error::DatabaseError,
    postgres::{PgDatabaseError, PgSeverity},
};

use super::{super::Errors, Pg};

/// SAVEPOINT outside a transaction.
pub(super) const OUTSIDE: &str = "25P01";
pub(super) const ABORTED: &str = "25P02";
pub(super) const CANCELED: &str = "57014";
pub(super) const NO_SUCH_CURSOR: &str = "34000";
pub(super) const NO_SUCH_SAVEPOINT: &str = "3B001";
pub(super) const NO_PRIVILEGE: &str = "42501";
pub(super) const LOCKED: &str = "55P03";
/// The server has ended the session, because its transaction had stood idle for too long.
pub(super) const IDLE: &str = "25P03";
/// A serialisation failure, a deadlock, a lock that was not available.
const CONTENTION: [&str; 3] = ["40001", "40P01", LOCKED];
/// The class of connection exceptions, which poolers use too.
const CONNECTION: &str = "08";
const COMPLETION_UNKNOWN: &str = "40003";
/// An operator ended the session or the server, a crash did, the server does not take connections
/// yet, or the session or its transaction was idle for too long.
const DISCONNECTED: [&str; 5] = ["57P01", "57P02", "57P03", "57P05", IDLE];

impl Errors for Pg {
    fn is_contention(&self, error: &sqlx::Error) -> bool {
        code_of(error).is_some_and(|code| CONTENTION.contains(&&*code))
    }

    fn is_lock_timeout(&self, error: &sqlx::Error) -> bool {
        matches!(code_of(error).as_deref(), Some(LOCKED | CANCELED))
    }

    fn is_missing_table(&self, error: &sqlx::Error) -> bool {
        code_of(error).as_deref() == Some("42P01")
    }

    fn is_disconnect(&self, error: &sqlx::Error) -> bool {
        code_of(error)
            .is_some_and(|code| code.starts_with(CONNECTION) || DISCONNECTED.contains(&&*code))
    }

    fn is_of_pooler(&self, error: &sqlx::Error) -> bool {
        let message = error.as_database_error().map(DatabaseError::message);
        message.is_some_and(|message| message.contains("startup parameter"))
    }
}

pub(super) fn code_of(error: &sqlx::Error) -> Option<String> {
    error.as_database_error().and_then(DatabaseError::code).map(|code| code.into_owned())
}

/// The server has refused a statement, and the connection is still there.
pub(super) fn is_refusal(error: &sqlx::Error) -> bool {
    let error = error.as_database_error().and_then(|error| error.try_downcast_ref());
    error.is_some_and(|error: &PgDatabaseError| {
        !matches!(error.severity(), PgSeverity::Fatal | PgSeverity::Panic)
    })
}

/// A pooler or a foreign table reports that it does not know the result on the server behind it.
pub(super) fn is_in_doubt(error: &sqlx::Error) -> bool {
    code_of(error).is_some_and(|code| code.starts_with(CONNECTION) || code == COMPLETION_UNKNOWN)
}

/// A prepared statement is missing, or exists unexpectedly.
pub(super) fn is_unprepared(error: &sqlx::Error) -> bool {
    matches!(code_of(error).as_deref(), Some("26000" | "42P05"))
}
