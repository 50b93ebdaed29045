//! MySQL 8.0.19 and MariaDB 10.6, or later. What differs between the two stands in comments that
//! only one of them reads (`/*!80000 … */` MySQL, `/*M!100600 … */` MariaDB).
//!
//! A fenced transaction share-locks the lease's record in the key `uq_fence`. That blocks a
//! takeover, which changes the token in that record. A renewal is not blocked if it uses the key
//! PRIMARY. Left to the optimizer, it would use `uq_fence` once the table is large, and wait for
//! the transaction of its own job.

use sqlx::{
    MySql,
    mysql::{MySqlQueryResult, MySqlRow},
};

use self::sql::bytes;
use super::{Backend, Driver, conn::store, distribution::Distribution, driver::driver};
use crate::db::statement::Syntax;

mod doctor;
mod early_commit;
mod errors;
mod gap_locks;
mod leases;
mod markers;
mod migrations;
mod probe;
mod protect;
mod receipts;
#[cfg(feature = "testing")]
mod recorder;
mod removal;
mod removal_rights;
pub(super) mod routines;
mod session;
mod setup;
mod sql;
mod transaction;
mod triggers;

impl Backend for MySql {
    type FenceAdapter = My;
}

/// The protocol on MySQL and MariaDB.
#[derive(Debug)]
pub struct My;

impl Distribution for My {}

store!(My, sqlx::MySqlConnection, MySqlRow, [u8]);

impl Driver for My {
    driver!(MySql);

    const SYNTAX: Syntax = Syntax::MySql;

    type Session = session::Timeouts;

    fn last_insert_id(result: &MySqlQueryResult) -> Option<u64> {
        Some(result.last_insert_id()).filter(|id| *id != 0)
    }
}

/// The session's access mode, which has another name on each server.
const READ_ONLY: &str = "/*!80000 transaction_read_only*//*M!100600 tx_read_only*/";
