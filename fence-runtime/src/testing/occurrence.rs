//! Runs a scheduled job for a chosen occurrence.

use crate::{
    base::model::{lease::LeaseOptions, work::Work},
    job::{FencedJob, Start, context::FenceCtx},
};

#[doc = page!("api/testing.occurrence")]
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
