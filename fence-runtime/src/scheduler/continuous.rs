//! Marks a job as one that should always run.

use crate::{
    base::model::{lease::LeaseOptions, work::Work},
    job::{FencedJob, Start, context::FenceCtx},
};

pub(super) struct Continuous<J>(pub(super) J);

impl<J: FencedJob> FencedJob for Continuous<J> {
    type Db = J::Db;
    type Lease = J::Lease;
    type Output = J::Output;
    type Error = J::Error;

    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn lease(&self) -> J::Lease {
        self.0.lease()
    }

    fn options(&self) -> LeaseOptions {
        self.0.options()
    }

    fn work(&self) -> Work {
        self.0.work().continuous()
    }

    fn run(
        self,
        ctx: &FenceCtx<J::Db, J::Lease>,
        start: Start,
    ) -> impl Future<Output = Result<J::Output, J::Error>> + Send {
        self.0.run(ctx, start)
    }
}
