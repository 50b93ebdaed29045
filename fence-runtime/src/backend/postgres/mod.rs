//! PostgreSQL 12 and later.
//!
//! A fenced transaction locks the lease's row `FOR KEY SHARE`: that conflicts with a takeover,
//! which takes the row `FOR UPDATE`, and not with a renewal, which changes no key.

use std::time::Duration;

use sqlx::{Postgres, postgres::PgRow};

use self::sql::text;
use super::{Backend, Driver, driver::driver, statement::Dialect};

mod doctor;
mod errors;
mod leases;
mod migrations;
mod pooled;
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
    driver!(Postgres, PgRow, str);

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

/// A limit as a setting takes it, where 0 is no limit.
fn milliseconds(limit: Duration) -> u128 {
    limit.as_millis().clamp(1, i32::MAX as u128)
}
