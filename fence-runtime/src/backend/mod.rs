//! What a database must be able to do. All SQL about leases is in this folder: the files beside
//! this one say what is asked, and each database has a folder with a file of the same name for it.

// Each database uses its own part of the contract.
#![cfg_attr(
    not(all(feature = "mysql", feature = "postgres", feature = "sqlite")),
    allow(dead_code)
)]

use sqlx::{Database, IntoArguments, Pool};

pub(crate) mod admin;
mod bulk;
pub(crate) mod doctor;
mod driver;
mod errors;
mod format;
mod migrations;
pub(crate) mod probe;
pub(crate) mod protect;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
mod schema_errors;
mod session;
mod setup;
mod sql;
mod store;
mod tables;
#[cfg(feature = "testing")]
pub(crate) mod testing;
mod transaction;

#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;

pub(crate) use bulk::{Bulk, Wanted};
pub(crate) use done::DoneWork;
#[cfg(any(feature = "mysql", feature = "sqlite"))]
use done::done_row;

pub(crate) mod statement;
pub(crate) use driver::{Conn, Driver};
pub(crate) use errors::Errors;
#[cfg(feature = "migrate")]
pub(crate) use format::Format;
pub(crate) use generations::{GENERATIONS, Generations, Recorded};
pub(crate) use leases::{Asked, Claim, Identity, LeaseRow, LeaseRows, Renewal, run_outcome};
pub(crate) use migrations::Migrations;
pub(crate) use probe::Probe;
pub(crate) use receipts::{FORGET_AT_ONCE, Receipts};
pub(crate) use session::{Purpose, SessionSettings, Sessions, WrongServer, check_depth};
pub(crate) use setup::{Problems, Setup};
pub(crate) use sql::Portable;
pub(crate) use store::{done, generations, leases, prune, receipts, requests, state, transitions};
pub(crate) use tables::Tables;
pub(crate) use transaction::{End, LeaseAfter, NO_TRANSACTION, Opening, Transactions, new_mark};
pub use transaction::{Isolation, Outcome};

/// A database that `fence` knows: `sqlx::Postgres`, `sqlx::MySql` (which is MariaDB too) and
/// `sqlx::Sqlite`, each behind the feature of its name.
///
/// The trait is sealed: the guarantee rests on the measured behaviour of each server, so a database
/// is added here, with the conformance suite, or not at all.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a database that `fence` knows",
    note = "`sqlx::Postgres`, `sqlx::MySql` and `sqlx::Sqlite` are, each with the feature of its \
            name: `postgres`, `mysql` or `sqlite` of `fence-runtime`"
)]
pub trait Backend: Database<Arguments: IntoArguments<Self>> {
    /// The protocol on this database. An associated type, so that none of its functions gets in the
    /// way of a user's own trait over databases.
    #[doc(hidden)]
    type Protocol: Protocol<Db = Self>;
}

/// Everything that `fence` asks of a database.
///
/// None of the futures may be dropped half-way on a connection that is used again: callers let them
/// go on in the background (see `connection/timeout.rs`).
pub trait Protocol:
    Driver
    + Bulk
    + Errors
    + admin::AdminSql
    + LeaseRows
    + Transactions
    + Receipts
    + DoneWork
    + Generations
    + Setup
    + Sessions
    + Portable
    + Probe
{
}

impl<
    P: Driver
        + Bulk
        + Errors
        + admin::AdminSql
        + LeaseRows
        + Transactions
        + Receipts
        + DoneWork
        + Generations
        + Setup
        + Sessions
        + Portable
        + Probe,
> Protocol for P
{
}

/// What is kept beside a connection for jobs of this database.
pub(crate) type SessionOf<DB> = <<DB as Backend>::Protocol as Driver>::Session;

/// The connect options of a database.
pub(crate) type Options<DB> = <<DB as Database>::Connection as sqlx::Connection>::Options;

pub(crate) fn options_of<DB: Database>(pool: &Pool<DB>) -> Options<DB> {
    (*pool.connect_options()).clone()
}

/// Bytes in hexadecimal: the one way to put text into an unbound statement that no setting of the
/// server can reinterpret.
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite", feature = "testing"))]
fn hex(text: &str) -> String {
    use std::fmt::Write;
    text.bytes().fold(String::with_capacity(text.len() * 2), |mut hex, byte| {
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}

/// A text as the database's `text` writes it, or NULL.
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
fn or_null(value: Option<&str>, text: fn(&str) -> String) -> String {
    value.map_or_else(|| "NULL".to_owned(), text)
}

/// Is the text safe between plain quotes, whatever `standard_conforming_strings` says?
#[cfg(any(feature = "postgres", feature = "sqlite"))]
fn is_plain(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.:/-".contains(&b))
}
