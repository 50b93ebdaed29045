//! diesel-async with deadpool.

use diesel::{result::Error, sql_types::Text};
use diesel_async::{
    AnsiTransactionManager, AsyncPgConnection, RunQueryDsl, SimpleAsyncConnection,
    TransactionManager,
    pooled_connection::deadpool::{Object, Pool},
};
use futures_util::TryFutureExt;

use super::{Driver, DriverError, DriverFuture};

/// Needs the feature `diesel-async`.
impl Driver for Pool<AsyncPgConnection> {
    type Lent = Object<AsyncPgConnection>;
    type Transaction<'t> = &'t mut AsyncPgConnection;
    type Connection<'t> = AsyncPgConnection;

    fn max_connections(&self) -> Option<usize> {
        Some(self.status().max_size)
    }

    fn lend(&self) -> DriverFuture<'_, Self::Lent> {
        Box::pin(self.get().map_err(DriverError::other))
    }

    fn discard(conn: Self::Lent) {
        drop(Object::take(conn));
    }

    fn begin(conn: &mut Self::Lent, sql: String) -> DriverFuture<'_, Self::Transaction<'_>> {
        Box::pin(async move {
            let conn: &mut AsyncPgConnection = conn;
            let sql = format!("BEGIN; {sql}");
            AnsiTransactionManager::begin_transaction_sql(conn, &sql).await.map_err(convert)?;
            Ok(conn)
        })
    }

    fn connection<'a, 't>(tx: &'a mut Self::Transaction<'t>) -> &'a mut Self::Connection<'t> {
        tx
    }

    fn send<'a>(tx: &'a mut Self::Transaction<'_>, sql: &'a str) -> DriverFuture<'a> {
        Box::pin(AsyncPgConnection::batch_execute(tx, sql).map_err(convert))
    }

    fn send_bound<'a>(
        tx: &'a mut Self::Transaction<'_>,
        sql: &'a str,
        text: &'a str,
    ) -> DriverFuture<'a> {
        let query = diesel::sql_query(sql).bind::<Text, _>(text);
        Box::pin(query.execute(&mut **tx).map_ok(drop).map_err(convert))
    }

    fn is_outermost(tx: &mut Self::Transaction<'_>) -> bool {
        let status = AnsiTransactionManager::transaction_manager_status_mut(&mut **tx);
        matches!(status.transaction_depth(), Ok(Some(depth)) if depth.get() == 1)
    }

    fn commit<'t>(tx: Self::Transaction<'t>) -> DriverFuture<'t> {
        Box::pin(AnsiTransactionManager::commit_transaction(tx).map_err(convert))
    }

    fn roll_back<'t>(tx: Self::Transaction<'t>) -> DriverFuture<'t> {
        Box::pin(AnsiTransactionManager::rollback_transaction(tx).map_err(convert))
    }
}

fn convert(error: Error) -> DriverError {
    if let Error::DatabaseError(_, info) = &error
        && let Some(code) = info.sqlstate()
    {
        return DriverError::server(code.to_string(), info.message());
    }
    DriverError::other(error)
}

/// Lets a job or a closure of `ctx.on` return Diesel's `QueryResult`. Needs the feature
/// `diesel-async`.
impl From<crate::base::error::Error> for diesel::result::Error {
    fn from(error: crate::base::error::Error) -> Self {
        Self::QueryBuilderError(Box::new(error))
    }
}
