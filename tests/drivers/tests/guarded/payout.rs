//! A closure as a job. Unlike that of `fence_tests::jobs`, its future may borrow from the test.

use std::time::Duration;

use fence_runtime::{FencedJob, LeaseOptions, OnLost, Start, Work, sqlx::Postgres};
use fence_tests::{jobs::Body, owner::Named, parked::HOUR};

use crate::{Ctx, LEASE};

/// The second parameter only tells the compiler that the test outlives the run.
type Closure<'j, T> =
    dyn for<'c> FnOnce(&'c Ctx, &'c &'j ()) -> Body<'c, T, anyhow::Error> + Send + 'j;

pub struct Payout<'j, T = ()> {
    lease: String,
    options: LeaseOptions,
    work: Work,
    body: Box<Closure<'j, T>>,
}

/// The job continues after it has lost its lease, as a frozen one would.
pub fn payout<'j, T>(
    body: impl for<'c> FnOnce(&'c Ctx, &'c &'j ()) -> Body<'c, T, anyhow::Error> + Send + 'j,
) -> Payout<'j, T> {
    let options = LeaseOptions::new().ttl(HOUR).on_lost(OnLost::Signal);
    Payout { lease: LEASE.into(), options, work: Work::once("pay"), body: Box::new(body) }
}

impl<T> Payout<'_, T> {
    pub fn wait(self, wait: Duration) -> Self {
        Self { options: self.options.wait(wait), ..self }
    }

    #[allow(dead_code, reason = "only the tests of `Fenced` use it")]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { options: self.options.ttl(ttl), ..self }
    }

    pub fn renew(self, interval: Duration) -> Self {
        Self { options: self.options.renew(interval), ..self }
    }

    pub fn with_lease(self, lease: String) -> Self {
        Self { lease, ..self }
    }

    pub fn with_work(self, work: Work) -> Self {
        Self { work: work.ignores_period(), ..self }
    }
}

impl<T: Send> FencedJob for Payout<'_, T> {
    type Db = Postgres;
    type Lease = Named;
    type Output = T;
    type Error = anyhow::Error;

    fn name(&self) -> &'static str {
        "pay"
    }

    fn lease(&self) -> Named {
        Named(self.lease.clone())
    }

    fn options(&self) -> LeaseOptions {
        self.options
    }

    fn work(&self) -> Work {
        self.work.clone()
    }

    async fn run(self, ctx: &Ctx, _: Start) -> anyhow::Result<T> {
        (self.body)(ctx, &&()).await
    }
}
