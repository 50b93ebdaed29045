//! A free slot waits for others only for a moment, even if jobs keep queuing for a connection.

use std::sync::Arc;

use fence_tests::{conformance, jobs::token_of, stepper::within};
use tokio::sync::watch;

use super::*;

conformance! { on sqlite: a_stalled_queue_does_not_keep_a_job_from_its_slot }

const SLOTS: usize = 8;
const ITEMS: usize = SLOTS + 3;

/// All slots but one have jobs that share one connection, and keep it until every item has started.
async fn a_stalled_queue_does_not_keep_a_job_from_its_slot<D: TestDb>(db: D) {
    let builder = db.builder(db.pool().clone()).default_ttl(HOUR).fenced_connections(1);
    let fence = builder.build().await.unwrap();
    // A batch takes only leases that exist.
    for n in 0..ITEMS {
        fence.run(token_of(format!("item:{n}"))).await.unwrap();
    }
    fence.released().await;

    let started = Arc::new(watch::Sender::new(0));
    let item = |n: usize| -> TestJob<D> {
        let started = started.clone();
        let send: TestJob<D> = job(format!("item:{n}"), move |ctx| {
            Box::pin(async move {
                started.send_modify(|count| *count += 1);
                if *started.borrow() < SLOTS {
                    let read = ctx.read().await?;
                    started.subscribe().wait_for(|count| *count == ITEMS).await?;
                    read.close().await?;
                }
                Ok(())
            })
        });
        send.work(Work::once("key").name("send"))
    };
    let scheduler = fence.scheduler().concurrency(SLOTS).each(async || anyhow::Ok(0..ITEMS), item);
    within("every item has run", scheduler.stepped().step()).await;
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, ITEMS as i64);
}
