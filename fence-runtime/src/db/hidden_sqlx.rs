//! Every call of an sqlx API that semver does not cover. A patch release of sqlx can change these,
//! so `tests/tests/scenarios/guest/hidden_sqlx.rs` tests what fence relies on, and `.ci/release`
//! runs that against the newest sqlx. `build` also checks the transaction depth.

use sqlx::{
    ConnectOptions, Connection, Database, Pool, Result, SqlStr,
    pool::{PoolConnection, PoolOptions},
};
use sqlx_core::transaction::TransactionManager;

type Manager<C> = <<C as Connection>::Database as Database>::TransactionManager;

/// How many nested transactions sqlx counts. `is_in_transaction` cannot tell one from two.
pub(crate) fn depth<C: Connection>(conn: &C) -> usize {
    Manager::<C>::get_transaction_depth(conn)
}

/// Begins a transaction or savepoint that does not borrow its connection. The public `begin` would
/// also roll the enclosing transaction back if it fails.
pub(crate) async fn begin<C: Connection>(conn: &mut C, statement: Option<SqlStr>) -> Result<()> {
    Manager::<C>::begin(conn, statement).await
}

/// Commits the innermost level. On SQLite it can be repeated after an error.
pub(crate) async fn commit<C: Connection>(conn: &mut C) -> Result<()> {
    Manager::<C>::commit(conn).await
}

/// Rolls back the innermost level, also if the job has leaked its `Transaction`.
pub(crate) async fn rollback<C: Connection>(conn: &mut C) -> Result<()> {
    Manager::<C>::rollback(conn).await
}

/// Queues that rollback before the connection's next statement, for use in `drop`.
pub(crate) fn start_rollback<C: Connection>(conn: &mut C) {
    Manager::<C>::start_rollback(conn);
}

/// Sends what is queued, and reads the responses that sqlx still expects. Without either, it does
/// no I/O.
pub(crate) async fn flush<C: Connection>(conn: &mut C) -> Result<()> {
    conn.flush().await
}

/// Makes a pool take its permits from `parent`, instead of from an earlier one.
pub(crate) fn with_parent<DB: Database>(
    options: PoolOptions<DB>,
    parent: Pool<DB>,
) -> PoolOptions<DB> {
    options.parent(parent)
}

/// Resolves after the pool's `after_release`. Dropping a connection runs that hook in a task that
/// cannot be awaited or cancelled.
pub(crate) fn return_to_pool<DB: Database>(
    mut conn: PoolConnection<DB>,
) -> impl Future<Output = ()> + Send + 'static {
    conn.return_to_pool()
}

/// Whether these options are known to log every statement. Only their `Debug` output shows that.
/// Its test is `tests/tests/scenarios/verdicts/statement_log.rs`.
pub(crate) fn logs_statements(options: &impl ConnectOptions) -> bool {
    // The space excludes `slow_statements_level`.
    let fields = format!("{options:?}");
    fields.rsplit_once(" statements_level: ").is_some_and(|(_, level)| !level.starts_with("Off"))
}

/// False for MySQL's options with `found_rows(false)`. Only their `Debug` output shows that. Its
/// test is in `tests/tests/databases/tx/upsert_rewriting.rs`.
pub(crate) fn has_found_rows(options: &impl ConnectOptions) -> bool {
    !format!("{options:?}").contains(" found_rows: false")
}

/// Whether sqlx was compiled with a TLS feature. Its test is `tests/old_driver/no_tls`.
pub(crate) fn has_tls() -> bool {
    sqlx_core::net::tls::available()
}

/// Every implementation of `Executor` must have this hidden method.
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) fn describe<'e, 'c: 'e, E: sqlx::Executor<'c>>(
    executor: E,
    sql: SqlStr,
) -> futures_util::future::BoxFuture<'e, Result<sqlx::Describe<E::Database>>> {
    executor.describe(sql)
}

/// The calls of sqlx 0.8. The test binary `sealed` covers those for transactions, and `old_pool`
/// those for pools.
#[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
pub(crate) mod v08 {
    use sqlx08::{
        Database, Pool,
        pool::{PoolConnection, PoolOptions},
    };
    #[cfg(feature = "sqlx08")]
    use sqlx08::{PgConnection, TransactionManager, postgres::PgTransactionManager};

    #[cfg(feature = "sqlx08")]
    pub(crate) fn depth(conn: &PgConnection) -> usize {
        PgTransactionManager::get_transaction_depth(conn)
    }

    /// The first poll queues the statement. At depth 0, dropping the future queues no ROLLBACK.
    #[cfg(feature = "sqlx08")]
    pub(crate) fn queue_begin(conn: &mut PgConnection, statement: &'static str) {
        let begin = PgTransactionManager::begin(conn, Some(statement.into()));
        drop(futures_util::FutureExt::now_or_never(begin));
    }

    pub(crate) fn with_parent<DB: Database>(
        options: PoolOptions<DB>,
        parent: Pool<DB>,
    ) -> PoolOptions<DB> {
        options.parent(parent)
    }

    pub(crate) fn return_to_pool<DB: Database>(
        mut conn: PoolConnection<DB>,
    ) -> impl Future<Output = ()> + Send + 'static {
        conn.return_to_pool()
    }
}
