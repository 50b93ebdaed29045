//! PostgreSQL 12 and later.
//!
//! A fenced transaction locks the lease's row `FOR KEY SHARE`. A plain UPDATE does not conflict
//! with that lock, so a renewal is never blocked. A takeover first locks the row `FOR UPDATE`,
//! which does conflict. The server then treats its UPDATE as a change of the key, so a check with
//! an older snapshot reads the new token or fails.

use std::time::Duration;

use sqlx::{Postgres, postgres::PgRow};

use self::sql::text;
use super::{Backend, Driver, conn::store, driver::driver, statement::Syntax};

mod citus;
mod doctor;
mod errors;
pub(crate) mod guard;
mod leases;
mod markers;
mod migrations;
pub(crate) mod on_driver;
mod pooled;
mod probe;
mod protect;
mod receipts;
#[cfg(feature = "testing")]
mod recorder;
mod removal;
mod routines;
mod session;
mod sets;
mod setup;
mod sql;
mod transaction;

impl Backend for Postgres {
    type FenceAdapter = Pg;
}

/// The protocol on PostgreSQL.
#[derive(Debug)]
pub struct Pg;

store!(Pg, sqlx::PgConnection, PgRow, str);

impl Driver for Pg {
    driver!(Postgres);

    const SYNTAX: Syntax = Syntax::Postgres;

    type Session = session::Session;
}

/// The setting for a transaction's idle timeout.
const IDLE_TIMEOUT_SETTING: &str = "idle_in_transaction_session_timeout";
/// The setting that ends a client that has stopped reading. The idle timeout does not cover that.
const STALL_TIMEOUT_SETTING: &str = "tcp_user_timeout";

/// A timeout as the value of a setting. It is at least 1, because 0 would disable it.
fn milliseconds(timeout: Duration) -> u128 {
    timeout.as_millis().clamp(1, i32::MAX as u128)
}
