//! SQLite 3.37 and later.
//!
//! `BEGIN IMMEDIATE` takes the one write lock of the file, so that nobody can take over, or renew,
//! while a fenced transaction is open; its guard is a renewal.

use std::sync::Arc;

use sqlx::{AssertSqlSafe, Executor, SqlSafeStr, Sqlite, SqliteConnection, sqlite::SqliteRow};
use sqlx_core::transaction::TransactionManager;

use super::{Backend, Driver, driver::driver, hex, is_plain};
use crate::backend::statement::Dialect;

mod admin;
mod bulk;
mod doctor;
mod done;
mod errors;
mod generations;
mod hooks;
mod leases;
mod migrations;
mod probe;
mod protect;
mod receipts;
mod session;
mod setup;
mod sql;
mod transaction;

use hooks::Hooks;

impl Backend for Sqlite {
    type Protocol = Lite;
}

/// The protocol on SQLite.
pub enum Lite {}

type Depth = <Sqlite as sqlx::Database>::TransactionManager;

/// The live clock in microseconds: by `julianday`, because `unixepoch('subsec')` is NULL before
/// 3.42.
const NOW: &str = "(CAST(round((julianday('now') - 2440587.5) * 86400000) AS INTEGER) * 1000)";

impl Driver for Lite {
    driver!(Sqlite);

    const NAME: &'static str = "SQLite";
    const DIALECT: Dialect = Dialect::Sqlite;
    const QUOTE: char = '"';
    const ONE_WRITER: bool = true;

    type Session = Arc<Hooks>;
}

fn text(value: &str) -> String {
    match is_plain(value) {
        true => format!("'{value}'"),
        false => format!("CAST(X'{}' AS TEXT)", hex(value)),
    }
}

/// A transaction of its own; returns the rows of its statements. After an error the connection must
/// be closed.
async fn short(
    conn: &mut SqliteConnection,
    statements: &[String],
) -> Result<Vec<SqliteRow>, sqlx::Error> {
    if let [statement] = statements {
        // SQLite makes it a transaction by itself, and sqlx asks its thread once and not three
        // times.
        return conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(statement.clone()))).await;
    }
    Depth::begin(conn, Some("BEGIN IMMEDIATE".into_sql_str())).await?;
    let rows = conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(statements.join("; ")))).await?;
    Depth::commit(conn).await?;
    Ok(rows)
}
