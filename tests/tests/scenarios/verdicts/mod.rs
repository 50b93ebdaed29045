//! What a run returns, stores and logs when several things go wrong in it.

// Some functions and imports serve only the tests on servers.
#![cfg_attr(not(feature = "servers"), allow(dead_code, unused_imports))]

mod after_complete;
mod batch_acquire;
mod given_up;
mod locked_file;
mod losses;
mod new_role;
mod recovery;
mod restart;
mod statement_log;
mod stopped_work;
mod uncommitted;

use std::time::Duration;

use fence_runtime::{Error, Fence, FenceCtx, Work};
use fence_tests::{
    app::eventually,
    conformance,
    jobs::{Body, Job, job},
    log::{self, Line},
    owner::Named,
    parked::HOUR,
    servers::TestDb,
};

const INSERT: &str = "INSERT INTO entries VALUES (1)";
const COUNT: &str = "SELECT count(*) FROM entries";

type Ctx<D> = FenceCtx<<D as TestDb>::Db, Named>;
type Payout<D> = Job<'static, <D as TestDb>::Db, (), Error>;

/// A fence with a history, and a lease whose log lines belong to one test.
struct App<D: TestDb> {
    db: D,
    fence: Fence<D::Db>,
    lease: String,
}

impl<D: TestDb> App<D> {
    async fn new(db: D) -> Self {
        log::capture();
        db.sql("CREATE TABLE entries (n integer)").await;
        let builder = db.builder(db.pool().clone()).default_ttl(HOUR).history(HOUR);
        Self { fence: builder.build().await.unwrap(), db, lease: log::lease("payout") }
    }

    fn payout(
        &self,
        body: impl FnOnce(&Ctx<D>) -> Body<'_, (), Error> + Send + 'static,
    ) -> Payout<D> {
        job(&self.lease, body).work(Work::once("pay").max_attempts(5))
    }

    /// The lease's log lines whose message contains `part`.
    fn logged(&self, part: &str) -> Vec<Line> {
        let mut lines = log::about(&self.lease);
        lines.retain(|line| line.message.contains(part));
        lines
    }
}
