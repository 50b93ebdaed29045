//! sqlx 0.8.

use futures_util::TryFutureExt;
use sqlx08::{
    Connection, Error, Executor, PgConnection, PgPool, Postgres, Row, Transaction,
    pool::PoolConnection,
};

use super::{Driver, DriverError, DriverFuture};
use crate::db::hidden_sqlx::v08;

/// Needs the feature `sqlx08`.
impl Driver for PgPool {
    type Lent = PoolConnection<Postgres>;
    type Transaction<'t> = Transaction<'t, Postgres>;
    type Connection<'t> = PgConnection;

    fn max_connections(&self) -> Option<usize> {
        self.options().get_max_connections().try_into().ok()
    }

    fn lend(&self) -> DriverFuture<'_, Self::Lent> {
        Box::pin(self.acquire().map_err(convert))
    }

    fn discard(conn: Self::Lent) {
        drop(conn.detach());
    }

    fn begin(conn: &mut Self::Lent, sql: String) -> DriverFuture<'_, Self::Transaction<'_>> {
        Box::pin(conn.begin_with(format!("BEGIN; {sql}")).map_err(convert))
    }

    fn connection<'a, 't>(tx: &'a mut Self::Transaction<'t>) -> &'a mut Self::Connection<'t> {
        contain(tx);
        tx
    }

    fn send<'a>(tx: &'a mut Self::Transaction<'_>, sql: &'a str) -> DriverFuture<'a> {
        let conn: &mut PgConnection = tx;
        Box::pin(async move {
            // A COPY that was dropped half-way leaves sqlx one response behind.
            let echo = fastrand::i32(0..);
            let sql = format!("{sql}; SELECT {echo} AS fence_echo");
            let rows = conn.fetch_all(sql.as_str()).await.map_err(convert)?;
            if rows.last().and_then(|row| row.try_get("fence_echo").ok()) != Some(echo) {
                return Err(DriverError::other("received the response to another query"));
            }
            Ok(())
        })
    }

    fn send_bound<'a>(
        tx: &'a mut Self::Transaction<'_>,
        sql: &'a str,
        text: &'a str,
    ) -> DriverFuture<'a> {
        let conn: &mut PgConnection = tx;
        Box::pin(
            conn.execute(sqlx08::query(sql).bind(text).persistent(false))
                .map_ok(drop)
                .map_err(convert),
        )
    }

    fn is_outermost(tx: &mut Self::Transaction<'_>) -> bool {
        v08::depth(tx) == 1
    }

    fn commit<'t>(tx: Self::Transaction<'t>) -> DriverFuture<'t> {
        Box::pin(tx.commit().map_err(convert))
    }

    fn roll_back<'t>(tx: Self::Transaction<'t>) -> DriverFuture<'t> {
        Box::pin(tx.rollback().map_err(convert))
    }
}

/// sqlx rolls the whole transaction back when a nested `begin()` fails or is cancelled. This queues
/// a read-only one in its place, so that the job's later writes fail.
fn contain(conn: &mut PgConnection) {
    if !conn.is_in_transaction() {
        v08::queue_begin(conn, "BEGIN READ ONLY");
    }
}

fn convert(error: Error) -> DriverError {
    if let Some(response) = error.as_database_error()
        && let Some(code) = response.code()
    {
        return DriverError::server(code, response.message());
    }
    DriverError::other(error)
}
