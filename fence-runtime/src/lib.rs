//! Fenced singleton jobs over SQL databases: one owner at a time may start, and only the current
//! owner may finish.
//!
//! A *lease* decides who may start a job. A paused or partitioned worker can resume after another
//! has taken over, so every takeover raises a *fencing token*. The database checks that token in
//! the transaction that writes, and rejects the old owner.
//!
//! This job works on the table `runs (run_id bigint PRIMARY KEY, status text NOT NULL, fence_token
//! bigint NOT NULL DEFAULT 0)`. It claims a row with its token, and finishes the row only if nobody
//! has claimed it since.
//!
//! ```
//! # #[cfg(all(feature = "sqlite", feature = "migrate"))] {
//! use fence_runtime::{Error, Fence, FenceCtx, FencedTx, Written, fenced_job, terminal_write};
//! use sqlx::Sqlite;
//!
//! #[terminal_write]
//! async fn finish_run(tx: &mut FencedTx<'_, Sqlite>, run: i64) -> Result<Written, Error> {
//!     let sql = "UPDATE runs SET status = 'done'
//!                WHERE run_id = ? AND fence_token = ? AND status <> 'done'";
//!     // No row changed is an error.
//!     tx.terminal(sqlx::query(sql).bind(run).bind(tx.fence_token())).await
//! }
//!
//! /// False: the run is done already.
//! async fn claim(tx: &mut FencedTx<'_, Sqlite>, run: i64) -> Result<bool, Error> {
//!     let status = sqlx::query_scalar("SELECT status FROM runs WHERE run_id = ?").bind(run);
//!     let status: String = status.fetch_one(tx.executor()).await?;
//!     if status == "done" {
//!         return Ok(false);
//!     }
//!     let sql = "UPDATE runs SET fence_token = ?1 WHERE run_id = ?2 AND fence_token <= ?1";
//!     tx.terminal(sqlx::query(sql).bind(tx.fence_token()).bind(run)).await?;
//!     Ok(true)
//! }
//!
//! #[fenced_job(lease = "admin:reconciliation", ttl = "30s")]
//! async fn reconcile(ctx: &FenceCtx<Sqlite>, run: i64) -> Result<(), Error> {
//!     if !ctx.transaction(async |tx| claim(tx, run).await).await? {
//!         return Ok(());
//!     }
//!     // long work: no transaction is open, and the lease is renewed meanwhile
//!     ctx.complete(async |tx| finish_run(tx, run).await).await?; // releases the lease too
//!     Ok(())
//! }
//!
//! async fn start(pool: sqlx::SqlitePool) -> Result<(), Box<dyn std::error::Error>> {
//!     let fence = Fence::builder(pool).migrate().build().await?; // once, when the service starts
//!     match fence.run(reconcile(42)).await {
//!         Err(e) if e.is_contended() => {} // another instance has it: normal
//!         done => done?,
//!     }
//!     Ok(())
//! }
//! # }
//! ```
//!
//! # The guarantee
//!
//! Once a takeover with token *n* + 1, or a [revocation](Fence::revoke), has committed, no fenced
//! transaction with a token ≤ *n* commits. The database's clock decides when a lease expires; local
//! time only makes a worker give up early. Side effects and writes through other connections are
//! not fenced. [`manual::guarantee`] has the details and the other exceptions.
//!
//! # Where to look
//!
//! | task | see |
//! |---|---|
//! | start with the tutorial | [`manual::first_job`] |
//! | define a job | [`fenced_job`](macro@fenced_job), [`FencedJob`] |
//! | give a lease a type | [`Lease`](macro@Lease) |
//! | set up a fence | [`FenceBuilder`], [`migrate`] |
//! | make the database reject unfenced writes | [`Protect`] |
//! | run a job | [`Fence::run`], [`Fence::start`], [`RunError`] |
//! | run each unit of work once | [`Work`], [`FenceCtx::complete`] |
//! | continue a job after a crash | [`manual::steps`] |
//! | give up, postpone, pause or cancel work | [`manual::stopping`] |
//! | run jobs on a calendar | [`Fence::scheduler`], [`Period`], [`manual::schedules`] |
//! | repeat a job, stop a service | [`Fence::repeat`], [`Fence::shutdown`] |
//! | read and write in a job | [`FenceCtx`], [`FencedTx`], [`ReadTx`] |
//! | make a terminal write | [`terminal_write`](macro@terminal_write), [`FencedTx::terminal`], [`Written`] |
//! | use SeaORM in a job | [`manual::transactions`] |
//! | use Diesel, tokio-postgres or sqlx 0.8 in a job | [`manual::other_drivers`] |
//! | resolve unknown commits | [`FenceBuilder::receipts`] |
//! | inspect, pause or stop jobs | [`Fence::leases`], [`Fence::pause`], [`Fence::revoke`] |
//! | check health, read the history, rerun a job | [`Admin`], [`manual::history`] |
//! | keep your pool-holding types out of jobs | [`RawHandle`] |
//! | test a job under takeovers and crashes | [`manual::testing`] |
//! | integrate, operate and upgrade | the [`manual`] |

#![forbid(unsafe_code)]
#![deny(missing_docs)]
// Without a database, the module `compiled` has no copy of any function, so nothing calls them.
#![cfg_attr(
    not(any(feature = "mysql", feature = "postgres", feature = "sqlite")),
    allow(dead_code, unused_imports, unreachable_pub)
)]

#[doc(hidden)]
#[path = "macro_support/private.rs"]
pub mod __private;
pub mod admin;
mod backend;
mod compiled;
mod connection;
#[cfg(feature = "dashboard")]
pub mod dashboard;
#[cfg(feature = "postgres")]
mod driver;
mod error;
mod fence;
mod job;
mod keeper;
mod limits;
mod macro_support;
pub mod manual;
#[cfg(feature = "migrate")]
pub mod migrate;
#[cfg(not(feature = "migrate"))]
mod migrate {
    pub(crate) mod import;
}
mod model;
mod plan;
mod prune;
mod run;
mod scheduler;
mod state;
mod telemetry;
#[cfg(feature = "testing")]
pub mod testing;
mod text;
mod tx;

pub use admin::{Admin, LeaseStatus, Revocation};
pub use backend::{Backend, FORMAT, Isolation, Outcome};
#[cfg(feature = "postgres")]
pub use driver::{Driver, DriverError, DriverFuture, Fenced};
pub use error::{Error, ErrorKind};
#[allow(deprecated)]
pub use fence::resolve::Resolve;
pub use fence::{Fence, builder::FenceBuilder};
pub use fence::{shutdown::Unfinished, start::RunHandle};
#[doc = include_str!("macro_support/derive_lease.md")]
pub use fence_macros::Lease;
#[doc = include_str!("macro_support/fenced_job.md")]
pub use fence_macros::fenced_job;
#[doc = include_str!("macro_support/terminal_write.md")]
pub use fence_macros::terminal_write;
/// The date and time library of [`Period`]'s local times.
#[cfg(feature = "cron")]
pub use jiff;
pub use job::context::FenceCtx;
#[cfg(feature = "postgres")]
pub use job::on_driver::DriverCtx;
pub use job::{BoxJob, FencedJob, Start};
pub use limits::{DEFAULT_TTL, MAX_TTL, MIN_TTL};
pub use macro_support::raw_handle::RawHandle;
#[cfg(feature = "cron")]
pub use model::cron_schedule::CronSchedule;
pub use model::lease::{
    FenceToken, Lease, LeaseName, LeaseOptions, MAX_NAME_BYTES, OnLost, OwnerToken, Untyped,
};
pub use model::period::Period;
pub use model::protect::{MissingLease, Protect};
pub use model::start::StartTime;
pub use model::work::Work;
pub use run::error::{Contended, Done, NotDue, RunError, Superseded};
pub use scheduler::Scheduler;
#[cfg(feature = "testing")]
#[doc(hidden)]
pub use scheduler::Stepped;
/// The version of sqlx that fence uses, for a service that has another one or none.
pub use sqlx;
pub use telemetry::{given_up::GivenUp, reporting::DueRuns};
pub use tx::fenced::{FencedTx, TxOptions};
#[cfg(feature = "postgres")]
pub use tx::guard::Guard;
#[cfg(feature = "postgres")]
pub use tx::on_driver::{DriverRead, DriverTx};
#[cfg(feature = "sea-orm")]
pub use tx::orm::{OrmBackend, OrmConnection, OrmTransaction, OrmWrite};
pub use tx::read::ReadTx;
pub use tx::returning::{Returning, ReturningQuery};
pub use tx::terminal_write::{Terminal, Written};
