//! The SQL of the test kit.

use sqlx::{AssertSqlSafe, Executor};

use super::{Conn, Driver, Identity, Tables, hex, sql::Portable, statement::Dialect};

/// Deletes the completion records of this run and of the later runs of its lease.
pub(crate) async fn delete_completions<P: Driver>(
    conn: &mut Conn<P>,
    tables: &Tables,
    since: &Identity,
) -> Result<(), sqlx::Error> {
    let name = hex(since.name.as_str());
    let name = match P::DIALECT {
        Dialect::Postgres => format!("convert_from(decode('{name}', 'hex'), 'UTF8')"),
        Dialect::MySql => format!("X'{name}'"),
        Dialect::Sqlite => format!("CAST(X'{name}' AS TEXT)"),
    };
    let (done, token) = (tables.done(), since.token);
    let sql = format!("DELETE FROM {done} WHERE lease_name = {name} AND fence_token >= {token}");
    P::executor(conn).execute(AssertSqlSafe(sql)).await.map(drop)
}

/// The database's clock, in microseconds since 1970.
pub(crate) async fn now<P: Portable>(conn: &mut Conn<P>) -> Result<i64, sqlx::Error> {
    let rows = P::read(conn, &format!("SELECT {} AS micros", P::NOW)).await?;
    let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
    P::int(row, "micros")?.ok_or(sqlx::Error::RowNotFound)
}
