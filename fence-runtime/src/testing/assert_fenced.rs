//! The assertion that a job writes only through its context.

use std::fmt;

use futures_util::future::LocalBoxFuture;
use sqlx::error::BoxDynError;

use super::bypasses::Search;
use crate::{backend::Backend, fence::Fence, job::FencedJob};

/// Asserts that a job changes no table outside its fenced transactions, by any route or driver.
///
/// It runs the job to each of its [points](super::Point). From there on it lets no fenced
/// transaction commit: once by taking the lease away, and once by making the next commit fail. If a
/// table still changes, a write has bypassed the fence.
///
/// `setup` runs before each scenario, and must let the job make each of its writes again.
/// Nothing else may write to the database meanwhile. See
/// [the manual](crate::manual::testing#find-unfenced-writes) for an example and the limits.
///
/// # Panics
/// With the table and the point, if it finds such a write. Also if it cannot test the job: the job
/// fails, is skipped or commits nothing, a nested job writes, or a table is too large.
pub fn assert_fenced<J, S, F>(
    fence: &Fence<J::Db>,
    setup: S,
    job: F,
) -> AssertFenced<'_, J::Db, S, F>
where
    J: FencedJob,
    S: AsyncFnMut() -> Result<(), BoxDynError>,
    F: FnMut() -> J,
{
    AssertFenced { fence, setup, job, exempt: Vec::new() }
}

/// The assertion of [`assert_fenced`], which runs when it is awaited.
#[must_use = "it asserts nothing until it is awaited"]
pub struct AssertFenced<'a, DB: Backend, S, F> {
    pub(super) fence: &'a Fence<DB>,
    pub(super) setup: S,
    pub(super) job: F,
    pub(super) exempt: Vec<String>,
}

impl<DB: Backend, S, F> AssertFenced<'_, DB, S, F> {
    /// Leaves out a table that the job may write without the fence, such as a log. Give its name as
    /// `table` or `schema.table`, without quotes.
    pub fn except(mut self, table: impl Into<String>) -> Self {
        self.exempt.push(table.into());
        self
    }
}

impl<'a, DB: Backend, J, S, F> IntoFuture for AssertFenced<'a, DB, S, F>
where
    J: FencedJob<Db = DB> + 'a,
    S: AsyncFnMut() -> Result<(), BoxDynError> + 'a,
    F: FnMut() -> J + 'a,
{
    type Output = ();
    type IntoFuture = LocalBoxFuture<'a, ()>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            if let Err(failure) = Search::run(self).await {
                panic!("assert_fenced: {failure}");
            }
        })
    }
}

impl<DB: Backend, S, F> fmt::Debug for AssertFenced<'_, DB, S, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AssertFenced").field("exempt", &self.exempt).finish_non_exhaustive()
    }
}
