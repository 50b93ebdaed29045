//! What the error numbers of MySQL and MariaDB mean here.

use sqlx::mysql::MySqlDatabaseError;

use super::{super::Errors, My};

/// `FORCE INDEX` of a key that is not there or not visible.
pub(super) const NO_SUCH_KEY: u16 = 1176;
pub(super) const LOCK_WAIT_TIMEOUT: u16 = 1205;
/// No right to a database, a table, a column, or in general.
pub(super) const DENIED: [u16; 4] = [1044, 1142, 1143, 1227];
/// No right to call or change a routine.
pub(super) const ROUTINE_DENIED: u16 = 1370;
/// A deadlock, a lock wait that took too long, a lock that was not available (MySQL), a snapshot
/// that is out of date (MariaDB).
const CONTENTION: [u16; 4] = [1213, 1205, 3572, 1020];
/// Errors that the server raises before the transaction reaches its binary log or its group: a
/// deadlock, a lock wait timeout, a read-only server; or, at fence's own writes before COMMIT, a
/// duplicate key, a missing privilege, a missing table, a snapshot that is out of date.
pub(super) const NOT_COMMITTED: [u16; 7] = [1213, 1205, 1290, 1062, 1142, 1146, 1020];
/// Errors after which a transaction may be committed although this server does not show it. After
/// 1180 it may be in the binary log. A member that has lost its group fails the transactions that
/// it has already sent with 3100, or in older versions with 3101.
pub(super) const IN_DOUBT: [u16; 3] = [1180, 3100, 3101];
/// The server shuts down, or has ended the connection: an operator (1927 on MariaDB, 3169 on
/// MySQL), a timeout (4031), or the network; proxies use 2006 and 2013 for that too.
const DISCONNECTED: [u16; 15] =
    [1053, 1152, 1154, 1155, 1156, 1157, 1158, 1159, 1160, 1161, 1927, 2006, 2013, 3169, 4031];

impl Errors for My {
    fn is_contention(&self, error: &sqlx::Error) -> bool {
        number_of(error).is_some_and(|number| CONTENTION.contains(&number))
    }

    fn is_missing_table(&self, error: &sqlx::Error) -> bool {
        number_of(error) == Some(1146)
    }

    fn is_disconnect(&self, error: &sqlx::Error) -> bool {
        number_of(error).is_some_and(|number| DISCONNECTED.contains(&number))
    }

    fn is_stuck_on_binds(&self, error: &sqlx::Error) -> bool {
        let sqlx::Error::Protocol(message) = error else { return false };
        message.starts_with("prepared statement expected")
    }
}

pub(super) fn number_of(error: &sqlx::Error) -> Option<u16> {
    Some(error.as_database_error()?.try_downcast_ref::<MySqlDatabaseError>()?.number())
}
