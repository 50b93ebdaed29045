//! SQLite 3.37 and later.
//!
//! `BEGIN IMMEDIATE` takes the one write lock of the file, so that nobody can take over, or renew,
//! while a fenced transaction is open. So the fencing check also renews the lease.

use sqlx::{Sqlite, sqlite::SqliteRow};

use super::{
    Backend, Driver, conn::store, distribution::Distribution, driver::driver, markers::Markers,
};
use crate::db::statement::Syntax;

mod doctor;
mod errors;
mod hooks;
mod leases;
mod migrations;
mod probe;
mod protect;
mod receipts;
mod removal;
mod session;
mod setup;
mod sql;
mod transaction;
mod writers;

use hooks::Hooks;
pub(super) use writers::Writers;

impl Backend for Sqlite {
    type FenceAdapter = Lite;
}

/// The protocol on SQLite.
#[derive(Debug)]
pub struct Lite;

impl Distribution for Lite {}

impl Markers for Lite {}

store!(Lite, sqlx::SqliteConnection, SqliteRow, str);

impl Driver for Lite {
    driver!(Sqlite);

    const SYNTAX: Syntax = Syntax::Sqlite;

    type Session = session::Session;
}
