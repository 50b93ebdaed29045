//! MySQL 8.0.19 and MariaDB 10.6, or later. What differs between the two stands in comments that
//! only one of them reads (`/*!80000 … */` MySQL, `/*M!100600 … */` MariaDB).
//!
//! A fenced transaction share-locks the lease's record in the key `uq_fence`. A takeover, which
//! changes the token in it, does not pass; a renewal, which changes none of its columns, does, as
//! long as it is pinned to the key PRIMARY. Left to the optimizer, a renewal would use `uq_fence`
//! once the table is large, and wait for the guard of its own job.

use sqlx::{
    AssertSqlSafe, Executor, MySql, MySqlConnection,
    mysql::{MySqlQueryResult, MySqlRow},
};

use super::{Backend, Driver, driver::driver, hex};
use crate::backend::statement::Dialect;

mod admin;
mod bulk;
mod doctor;
mod done;
mod errors;
mod generations;
mod leases;
mod migrations;
mod probe;
mod protect;
mod receipts;
mod session;
mod setup;
mod sql;
mod transaction;
mod triggers;

impl Backend for MySql {
    type Protocol = My;
}

/// The protocol on MySQL and MariaDB.
pub enum My {}

impl Driver for My {
    driver!(MySql);

    const NAME: &'static str = "MySQL or MariaDB";
    const DIALECT: Dialect = Dialect::MySql;
    const QUOTE: char = '`';
    const ONE_WRITER: bool = false;

    type Session = session::Limits;

    fn last_insert_id(result: &MySqlQueryResult) -> Option<u64> {
        Some(result.last_insert_id()).filter(|id| *id != 0)
    }
}

/// The session's access mode, which has another name on each server.
const READ_ONLY: &str = "/*!80000 transaction_read_only*//*M!100600 tx_read_only*/";

/// The live clock in microseconds, without a time zone on the way.
const NOW: &str = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";

/// A name or a token: bytes, whatever the connection's character set is.
fn bytes(value: &str) -> String {
    format!("X'{}'", hex(value))
}

/// One message, one round trip, one transaction at READ COMMITTED. After an error the connection
/// must be closed.
async fn short(conn: &mut MySqlConnection, body: &str) -> Result<Vec<MySqlRow>, sqlx::Error> {
    let sql = format!(
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; START TRANSACTION READ WRITE; {body}; \
         COMMIT"
    );
    conn.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await
}
