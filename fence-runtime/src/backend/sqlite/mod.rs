//! SQLite 3.37 and later.
//!
//! `BEGIN IMMEDIATE` takes the one write lock of the file, so that nobody can take over, or renew,
//! while a fenced transaction is open; its guard is a renewal.

use sqlx::{Sqlite, sqlite::SqliteRow};

use super::{Backend, Driver, distribution::Distribution, driver::driver, markers::Markers};
use crate::backend::statement::Dialect;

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
    type Protocol = Lite;
    type Compiled = crate::compiled::Copies;
}

/// The protocol on SQLite.
pub enum Lite {}

impl Distribution for Lite {}

impl Markers for Lite {}

impl Driver for Lite {
    driver!(Sqlite, SqliteRow, str);

    const NAME: &'static str = "SQLite";
    const DIALECT: Dialect = Dialect::Sqlite;
    const QUOTE: char = '"';
    const ONE_WRITER: bool = true;

    type Session = session::Session;
}
