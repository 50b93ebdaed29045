//! The pools of other PostgreSQL drivers, and what fence needs from them.

use futures_util::future::BoxFuture;

pub use self::error::DriverError;

#[cfg(feature = "deadpool-postgres")]
mod deadpool;
#[cfg(feature = "diesel-async")]
mod diesel;
mod error;
#[cfg(feature = "sqlx08")]
mod old_sqlx;

/// The result of a [`Driver`]'s operation. Needs the feature `postgres`.
pub type DriverFuture<'a, T = ()> = BoxFuture<'a, Result<T, DriverError>>;

#[doc = page!("api/Driver")]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a pool that `Fenced` supports",
    note = "on PostgreSQL, enable the feature `diesel-async` (0.10, with deadpool), \
            `deadpool-postgres` (0.15) or `sqlx08` of `fence-runtime`",
    note = "on MySQL and MariaDB, `ctx.on` does not work: see \
            `fence_runtime::manual::other_drivers`",
    note = "with sqlx 0.9, call `ctx.transaction(async |tx| …)` without a `Fenced`"
)]
pub trait Driver: Send + Sync + 'static {
    /// A connection of the pool. Dropping it returns it there.
    type Lent: Send;
    /// An open transaction on such a connection.
    type Transaction<'t>: Send;
    /// What a job runs its queries on. A transaction that it begins there must be a savepoint.
    type Connection<'t>;

    /// How many connections the pool can have. If it is known, reads leave one to transactions.
    fn max_connections(&self) -> Option<usize> {
        None
    }

    /// Takes a connection from the pool.
    fn lend(&self) -> DriverFuture<'_, Self::Lent>;

    /// Closes a connection at once, also if a statement is running. The pool must not get it back.
    fn discard(conn: Self::Lent);

    /// Begins a transaction, and runs `sql` first in it, as [`send`](Self::send) does.
    fn begin(conn: &mut Self::Lent, sql: String) -> DriverFuture<'_, Self::Transaction<'_>>;

    /// Lends the transaction to the job.
    fn connection<'a, 't>(tx: &'a mut Self::Transaction<'t>) -> &'a mut Self::Connection<'t>;

    /// Runs several statements without parameters.
    fn send<'a>(tx: &'a mut Self::Transaction<'_>, sql: &'a str) -> DriverFuture<'a>;

    /// Runs one statement, with `text` bound to `$1`.
    fn send_bound<'a>(
        tx: &'a mut Self::Transaction<'_>,
        sql: &'a str,
        text: &'a str,
    ) -> DriverFuture<'a>;

    /// Whether the driver counts exactly one open transaction. If the job has left a nested one
    /// open, [`commit`](Self::commit) would only release its savepoint.
    fn is_outermost(tx: &mut Self::Transaction<'_>) -> bool;

    /// Sends COMMIT, and waits for its response.
    fn commit<'t>(tx: Self::Transaction<'t>) -> DriverFuture<'t>;

    /// Sends ROLLBACK, and waits for its response.
    fn roll_back<'t>(tx: Self::Transaction<'t>) -> DriverFuture<'t>;
}
