//! Decides how fence talks to each database: the dialects, connections and migrations. It uses only
//! `base`.
//!
//! The traits beside this file cover what differs, and each database has a folder that implements
//! them. That folder's `mod.rs` says which locks keep a takeover out of a fenced transaction.
//! [`store`] has the statements of the lease protocol that all databases share. The SQL of any
//! other feature is in that feature's layer.
//!
//! The database's type ends at [`Backend`], [`Driver`] and
//! [`TypedPool`](connection::service_pool::TypedPool). All other code has a [`Dialect`] and a
//! [`Conn`], which are trait objects.

// Each database uses its own part of the contract.
#![cfg_attr(
    not(all(feature = "mysql", feature = "postgres", feature = "sqlite")),
    allow(dead_code, unused_imports)
)]

use sqlx::{Database, IntoArguments};

pub(crate) mod access;
mod bookkeeping;
mod client;
mod conn;
pub(crate) mod connection;
#[cfg(feature = "testing")]
pub(crate) mod contents;
pub(crate) mod distribution;
pub(crate) mod doctor;
mod driver;
mod engine;
mod errors;
mod format;
#[cfg(feature = "testing")]
pub(crate) mod held_commit;
pub(crate) mod hidden_sqlx;
mod lease;
pub(crate) mod markers;
#[cfg(feature = "migrate")]
pub mod migrate;
mod migrations;
mod named;
mod objects;
#[cfg(any(feature = "sqlx08", feature = "sqlx08-mysql"))]
pub(crate) mod old_sqlx;
pub(crate) mod probe;
pub(crate) mod protect;
#[cfg(feature = "testing")]
pub(crate) mod recorder;
pub(crate) mod removal;
pub(crate) mod response;
mod schema_errors;
#[cfg(any(feature = "postgres", feature = "sqlx08-mysql"))]
pub(crate) mod server_error;
mod session;
mod setup;
mod sql;
pub(crate) mod statement;
mod store;
pub(crate) mod tables;
mod transaction;
pub(crate) mod values;

#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "sqlite")]
mod sqlite;

pub(crate) use bookkeeping::{AfterRelease, Bookkeeping, StepRecord, WorkStart};
pub(crate) use client::Client;

pub(crate) use conn::fetch;
pub(crate) use conn::{Conn, ONE_DATABASE};
pub(crate) use driver::{Driver, TypedConn};
pub(crate) use engine::Engine;
pub(crate) use errors::Errors;
pub use format::FORMAT;
pub(crate) use format::Format;
pub(crate) use lease::{AcquireResponse, Claim, Identity, LeaseRow, Renewal, Renewals, Wanted};
pub(crate) use leases::Leases;
use markers::Markers;
pub(crate) use migrations::{Migrations, UnusableRoutine};
#[cfg(all(test, feature = "mysql"))]
pub(crate) use mysql::routines::source::assert_current as assert_routines_are_current;
pub(crate) use named::{Fragments, List, Statement, statements};
#[cfg(feature = "postgres")]
pub(crate) use postgres::{guard, on_driver};
pub(crate) use probe::Probe;
pub(crate) use receipts::{PRUNE_BATCH_SIZE, Receipts};
pub(crate) use response::{Response, Row};
pub(crate) use session::{
    Connecting, OptionalTls, Pooler, Purpose, SessionSettings, SessionState, Sessions, WrongServer,
};
pub(crate) use setup::{Problems, Setup};
pub(crate) use sql::{Link, Sql, hex, now};
use sql::{TypedLink, has_raised, is_plain};
pub(crate) use store::{blockers, claims, done, generations, leases, receipts};
pub(crate) use tables::Tables;
pub(crate) use transaction::{
    End, LeaseAfter, MAYBE_DEADLOCK, NESTED, NO_TRANSACTION, Opening, Transactions, idle_time,
    is_executing, new_tx_id,
};
pub use transaction::{Isolation, Outcome};
pub(crate) use values::Values;
pub(crate) use values::{Note, values};

/// A supported database: `Postgres`, `MySql` (also for MariaDB) or `Sqlite` of sqlx 0.9. Each needs
/// the feature of its name.
///
/// The trait is sealed, because the guarantee depends on the tested locking behavior of each
/// server.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a database that `fence` knows",
    note = "fence needs `Postgres`, `MySql` or `Sqlite` of sqlx 0.9, as in `fence_runtime::sqlx`, \
            and the feature `postgres`, `mysql` or `sqlite` of `fence-runtime`",
    note = "to keep an older sqlx or SeaORM, see `fence_runtime::manual::other_drivers`"
)]
pub trait Backend: Database<Arguments: IntoArguments<Self>, Connection: Sync> {
    /// fence's adapter for this database. An associated type, so that none of its functions gets in
    /// the way of a user's own trait over databases.
    #[doc(hidden)]
    type FenceAdapter: Connecting<Db = Self>;
}

/// Everything that fence needs from a database.
///
/// Callers must not drop these futures half-way on a connection that is reused. They let them
/// finish in the background: see `connection/timeout.rs`.
pub trait Protocol: Leases + Markers + Transactions + Receipts + Setup + Sessions + Probe {}

impl<P: Leases + Markers + Transactions + Receipts + Setup + Sessions + Probe> Protocol for P {}

/// One of the supported databases, as a value.
pub(crate) type Dialect = &'static dyn Protocol;

/// The connect options of a database.
pub(crate) type Options<DB> = <<DB as Database>::Connection as sqlx::Connection>::Options;
