//! Pool hooks that copy a task's tenant into the session, as for row-level security.

use futures_util::future::BoxFuture;
use sqlx::{Database, pool::PoolOptions};

use crate::servers::TestDb;

tokio::task_local! {
    /// The tenant of the current request or job. Outside those, the hooks set the tenant 0.
    pub static TENANT: i64;
}

/// An SQL expression for the session's tenant.
pub fn of_session<D: TestDb>() -> &'static str {
    match D::NAME {
        "postgres" => "current_setting('app.tenant')::bigint",
        "mysql" => "@tenant",
        // SQLite has no session variables, so a harmless setting holds the number.
        _ => "(SELECT cache_size FROM pragma_cache_size)",
    }
}

/// The statement that gives a session the current task's tenant.
pub fn set_sql<D: TestDb>() -> String {
    let tenant = TENANT.try_get().unwrap_or(0);
    match D::NAME {
        "postgres" => format!("SET app.tenant = {tenant}"),
        "mysql" => format!("SET @tenant = {tenant}"),
        _ => format!("PRAGMA cache_size = {tenant}"),
    }
}

fn set<D: TestDb>(conn: &mut <D::Db as Database>::Connection) -> BoxFuture<'_, sqlx::Result<()>> {
    let sql = set_sql::<D>();
    Box::pin(async move {
        let result = D::run(conn, &sql).await;
        result.map(drop).map_err(|error| sqlx::Error::Protocol(error.to_string()))
    })
}

/// Sets the tenant only in `after_connect`.
pub fn on_connect<D: TestDb>() -> PoolOptions<D::Db> {
    PoolOptions::new().after_connect(|conn, _| set::<D>(conn))
}

/// Sets the tenant in `after_connect` and `before_acquire`.
pub fn hooks<D: TestDb>() -> PoolOptions<D::Db> {
    on_connect::<D>()
        .before_acquire(|conn, _| Box::pin(async { set::<D>(conn).await.map(|()| true) }))
}
