//! tokio-postgres with deadpool-postgres. A job gets the `Transaction`, because a nested
//! transaction on the `Client` would send a real COMMIT.

use deadpool_postgres::{
    Object, Pool, PoolError, Transaction,
    tokio_postgres::{Error, types::Type},
};
use futures_util::TryFutureExt;

use super::{Driver, DriverError, DriverFuture};

/// Needs the feature `deadpool-postgres`.
impl Driver for Pool {
    type Lent = Object;
    type Transaction<'t> = Transaction<'t>;
    type Connection<'t> = Transaction<'t>;

    fn max_connections(&self) -> Option<usize> {
        Some(self.status().max_size)
    }

    fn lend(&self) -> DriverFuture<'_, Self::Lent> {
        Box::pin(self.get().map_err(|error| match error {
            PoolError::Backend(error) => convert(error),
            error => DriverError::other(error),
        }))
    }

    fn discard(conn: Self::Lent) {
        drop(Object::take(conn));
    }

    fn begin(conn: &mut Self::Lent, sql: String) -> DriverFuture<'_, Self::Transaction<'_>> {
        Box::pin(async move {
            let tx = conn.transaction().await.map_err(convert)?;
            tx.batch_execute(&sql).await.map_err(convert)?;
            Ok(tx)
        })
    }

    fn connection<'a, 't>(tx: &'a mut Self::Transaction<'t>) -> &'a mut Self::Connection<'t> {
        tx
    }

    fn send<'a>(tx: &'a mut Self::Transaction<'_>, sql: &'a str) -> DriverFuture<'a> {
        Box::pin(tx.client().batch_execute(sql).map_err(convert))
    }

    fn send_bound<'a>(
        tx: &'a mut Self::Transaction<'_>,
        sql: &'a str,
        text: &'a str,
    ) -> DriverFuture<'a> {
        let client = tx.client();
        Box::pin(async move {
            client.query_typed(sql, &[(&text, Type::TEXT)]).await.map(drop).map_err(convert)
        })
    }

    fn is_outermost(_: &mut Self::Transaction<'_>) -> bool {
        // A nested transaction borrows this one, and rolls back when it is dropped.
        true
    }

    fn commit<'t>(tx: Self::Transaction<'t>) -> DriverFuture<'t> {
        Box::pin(tx.commit().map_err(convert))
    }

    fn roll_back<'t>(tx: Self::Transaction<'t>) -> DriverFuture<'t> {
        Box::pin(tx.rollback().map_err(convert))
    }
}

fn convert(error: Error) -> DriverError {
    match error.as_db_error() {
        Some(response) => DriverError::server(response.code().code(), response.message()),
        None => DriverError::other(error),
    }
}
