//! The assertion that a job makes only fenced writes.

use std::fmt;

use futures_util::future::LocalBoxFuture;
use sqlx::error::BoxDynError;

use super::{bypasses::Search, pool_writes, subject::Subject, trial::in_time};
use crate::{db::Backend, fence::Fence, job::FencedJob};

#[doc = page!("api/testing.assert_fenced")]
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

/// The assertion of [`assert_fenced`], which runs when it is awaited. Needs the feature `testing`.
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
        let tested = async move {
            let subject = in_time(Box::pin(Subject::new(self))).await?;
            if subject.has_fenced_pool {
                pool_writes::judge(subject).await
            } else {
                Search::run(subject).await
            }
        };
        Box::pin(async move {
            if let Err(failure) = tested.await {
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
