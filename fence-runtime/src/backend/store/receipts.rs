//! Receipts: rows by which the outcome of a commit is looked up whose answer was lost.

use std::future::Future;

use crate::backend::{Conn, Driver, End, Identity, Tables};
use crate::error::Error;

/// How many receipts are deleted in one statement, so that it is short.
pub(crate) const FORGET_AT_ONCE: u64 = 10_000;

/// Reads and deletes receipts. A fenced transaction writes its own when it begins.
pub trait Receipts: Driver {
    /// Refuses a database in which receipts cannot be written.
    fn verify_receipts(
        conn: &mut Conn<Self>,
        tables: &Tables,
    ) -> impl Future<Output = Result<(), Error>> + Send;
    /// How the fenced transaction with this mark ended; `None`: it has not ended yet. Asked on
    /// another connection, after that of the transaction was closed.
    fn look_up(
        conn: &mut Conn<Self>,
        tables: &Tables,
        id: &Identity,
        mark: &str,
    ) -> impl Future<Output = Result<Option<End>, sqlx::Error>> + Send;
    /// Deletes receipts that nobody will look up any more: those of this term, whose run has ended,
    /// and those of terms before its predecessor. At most [`FORGET_AT_ONCE`]; returns how many.
    fn forget(
        conn: &mut Conn<Self>,
        tables: &Tables,
        id: &Identity,
    ) -> impl Future<Output = Result<u64, sqlx::Error>> + Send;
}

/// How a transaction ended whose receipt is not there. `token`: that of the lease's row now.
///
/// The transaction had written its receipt when it began. Receipts are only deleted by their own
/// run when it has ended, and by runs two terms later. So if the lease was taken over once at most,
/// a missing receipt means that the transaction was rolled back.
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub(crate) fn without_receipt(id: &Identity, token: Option<i64>) -> End {
    match token {
        Some(token) if (id.token.get()..=id.token.get() + 1).contains(&token) => End::rolled_back(),
        _ => End::unknown(
            "the response to COMMIT was lost, and its receipt may have been deleted, because the \
             lease has been taken over more than once",
            None,
        ),
    }
}
