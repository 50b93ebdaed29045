//! A job that is a method, borrows its service and has a generation.

use std::{cell::Cell, time::Duration};

use fence_runtime::{Backend, fenced_job};
use fence_tests::conformance;

use super::*;

conformance! { on postgres, sqlite, mysql, mariadb:
    a_slow_successor_does_not_warn_the_paused_generation,
}

struct Agent {
    delay: Duration,
}

impl Agent {
    #[fenced_job(lease = "kit:agent", generation = 3)]
    async fn work<DB: Backend>(&self, ctx: &FenceCtx<DB>, is_slow: bool) -> Result<(), Error> {
        assert!(!ctx.is_lost(), "a renewal has noticed the takeover");
        if is_slow {
            tokio::time::sleep(self.delay).await;
        }
        ctx.begin().await?.commit().await
    }
}

async fn a_slow_successor_does_not_warn_the_paused_generation<D: TestDb>(db: D) {
    // Longer than a generation's renewal interval.
    let (agent, runs) = (Agent { delay: Duration::from_millis(1500) }, Cell::new(1));
    // Run 5 is the successor of the takeover at the start.
    let job = || agent.work(runs.replace(runs.get() + 1) == 5);
    testing::explore(&db.fence().await, async || Ok(()), job, async || Ok(())).await.unwrap();
}
