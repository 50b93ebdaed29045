//! Runs a scheduled job for a chosen occurrence.

use crate::{
    job::{FencedJob, Start, context::FenceCtx},
    model::{lease::LeaseOptions, work::Work},
};

/// Makes a `cron` or `every` job run at once for one of its occurrences, past or future. Needs the
/// feature `testing`.
///
/// `when` is a local time in the job's zone, to any precision: `"2027-04"`, `"2027-04-01"`,
/// `"2027-04-01T02:30"`, or a whole work key. It selects the first occurrence whose key starts with
/// it. The run gets that occurrence's work key and [`Period`](crate::Period), and succeeds at most
/// once. It ignores the stored schedule and the job's `delay`, and does not catch up.
///
/// ```rust,no_run
/// # #[cfg(all(feature = "testing", feature = "cron"))] mod example {
/// # use fence_runtime::{Error, Fence, FenceCtx, fenced_job, testing};
/// # use sqlx::Postgres;
/// #[fenced_job(
///     lease = "bill:{id}", cron = "@monthly", tz = "Europe/Berlin", delay = "3h", required = true
/// )]
/// async fn bill(ctx: &FenceCtx<Postgres>, id: i64) -> Result<String, Error> {
///     let period = ctx.period()?;
///     Ok(format!("{} to {}", period.previous_local().date(), period.at_local().date()))
/// }
///
/// async fn march_is_billed_in_april(fence: Fence<Postgres>) {
///     let april = || testing::occurrence(bill(7), "2027-04-01");
///     assert_eq!(fence.run(april()).await.unwrap(), "2027-03-01 to 2027-04-01");
///     assert!(fence.run(april()).await.unwrap_err().is_done());
/// }
/// # }
/// ```
///
/// The run fails with [`ErrorKind::Config`](crate::ErrorKind::Config) if the job has no such
/// occurrence. The error names the next one.
///
/// [`explore`](super::explore()) and [`takeover`](super::takeover()) accept the wrapped job.
pub fn occurrence<J: FencedJob>(job: J, when: &str) -> ForOccurrence<J> {
    ForOccurrence { work: job.work().fixed(|schedule| schedule.first_with_prefix(when)), job }
}

/// The job that [`occurrence`] returns. Needs the feature `testing`.
#[derive(Debug)]
#[must_use = "a job does nothing until a `Fence` runs it: `fence.run(job).await`"]
pub struct ForOccurrence<J> {
    job: J,
    work: Work,
}

impl<J: FencedJob> FencedJob for ForOccurrence<J> {
    type Db = J::Db;
    type Lease = J::Lease;
    type Output = J::Output;
    type Error = J::Error;

    fn name(&self) -> &'static str {
        self.job.name()
    }

    fn lease(&self) -> J::Lease {
        self.job.lease()
    }

    fn options(&self) -> LeaseOptions {
        self.job.options()
    }

    fn work(&self) -> Work {
        self.work.clone()
    }

    fn run(
        self,
        ctx: &FenceCtx<J::Db, J::Lease>,
        start: Start,
    ) -> impl Future<Output = Result<J::Output, J::Error>> + Send {
        self.job.run(ctx, start)
    }
}
