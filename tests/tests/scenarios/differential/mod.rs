//! Runs ordinary code with and without fence, and compares returned rows, row counts, generated
//! IDs, error codes, committed data, polls and round trips.
//!
//! `fence-runtime/docs/transactions.md` states the guarantee and lists its exceptions.

#[cfg(feature = "servers")]
mod early_commits;
mod isolation;
mod neighbors;
mod polls;
mod pools;
mod sql;
mod sqlite_thread;

use fence_runtime::FenceCtx;
use fence_tests::{owner::Named, servers::TestDb};

type Ctx<D> = FenceCtx<<D as TestDb>::Db, Named>;
