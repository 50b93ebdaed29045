//! PostgreSQL 12 and later.
//!
//! A fenced transaction locks the lease's row `FOR KEY SHARE`: that conflicts with a takeover,
//! which takes the row `FOR UPDATE`, and not with a renewal, which changes no key. Statements about
//! leases go as one unprepared message, so that they need no state of their session.

use std::time::Duration;

use sqlx::{AssertSqlSafe, Postgres, postgres::PgRow};

use super::{Backend, Conn, Driver, driver::driver, hex, is_plain};
use crate::{backend::statement::Dialect, model::lease::LeaseName};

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
mod routines;
mod session;
mod setup;
mod sql;
mod transaction;

impl Backend for Postgres {
    type Protocol = Pg;
}

/// The protocol on PostgreSQL.
pub enum Pg {}

impl Driver for Pg {
    driver!(Postgres);

    const NAME: &'static str = "PostgreSQL";
    const DIALECT: Dialect = Dialect::Postgres;
    const QUOTE: char = '"';
    const ONE_WRITER: bool = false;

    type Session = session::Session;
}

/// How long a transaction may stand idle.
const IDLE_LIMIT: &str = "idle_in_transaction_session_timeout";
/// How long the server waits for a client that reads no answer, which the idle limit does not end.
const STALL_LIMIT: &str = "tcp_user_timeout";

fn text(value: &str) -> String {
    match is_plain(value) {
        true => format!("'{value}'"),
        false => format!("convert_from(decode('{}','hex'),'UTF8')", hex(value)),
    }
}

fn name_of(name: &LeaseName) -> String {
    format!("{} COLLATE \"C\"", text(name.as_str()))
}

/// A limit as a setting takes it, where 0 is no limit.
fn milliseconds(limit: Duration) -> u128 {
    limit.as_millis().clamp(1, i32::MAX as u128)
}

/// One message, one round trip, one transaction at READ COMMITTED. After an error the connection
/// must be closed.
async fn short(conn: &mut Conn<Pg>, body: &str) -> Result<Vec<PgRow>, sqlx::Error> {
    let sql = format!("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; {body}; COMMIT");
    sqlx::raw_sql(AssertSqlSafe(sql)).fetch_all(conn).await
}
