//! The jobs of one process queue for SQLite's write lock.

use std::time::Duration;

use fence_runtime::{Error, Fence};
use fence_tests::{
    conformance,
    jobs::job,
    parked::{HOUR, OFTEN, Parked, renewals},
    servers::{SqliteDb, TestDb},
    witness,
};
use futures_util::{FutureExt, future::join_all};
use sqlx::{Sqlite, SqlitePool};

conformance! { on sqlite:
    a_queue_may_be_longer_than_the_busy_timeout,
    renewal_passes_a_writer_that_is_not_polled,
}

const BUSY_TIMEOUT: Duration = Duration::from_secs(1);

async fn fence(db: &SqliteDb) -> Fence<Sqlite> {
    let pool = SqlitePool::connect_lazy_with(db.options("a").busy_timeout(BUSY_TIMEOUT));
    db.builder(pool).fenced_connections(8).default_ttl(HOUR).build().await.unwrap()
}

/// Each transaction is longer than renewal's own busy timeout, and there is no gap between them.
async fn a_queue_may_be_longer_than_the_busy_timeout(db: SqliteDb) {
    witness::real_time(&db, BUSY_TIMEOUT).await;
    let fences = [fence(&db).await, fence(&db).await];
    let bystander = Parked::renewed_every(&fences[0], "bystander", 3 * BUSY_TIMEOUT, OFTEN).await;
    let is_renewed = tokio::sync::watch::Sender::new(false);
    let writers = join_all((0..8).map(|n| {
        let is_renewed = is_renewed.subscribe();
        fences[n % 2].run(job(format!("writer {n}"), |ctx| {
            Box::pin(async move {
                while !*is_renewed.borrow() {
                    let tx = ctx.begin().await?;
                    tokio::time::sleep(BUSY_TIMEOUT / 5).await;
                    tx.commit().await?;
                }
                Ok::<_, Error>(())
            })
        }))
    }));
    let renewed = renewals(&fences[0], "bystander", 8).map(|()| is_renewed.send_replace(true));
    tokio::join!(writers, renewed).0.into_iter().for_each(Result::unwrap);
    bystander.end().await;
}

async fn renewal_passes_a_writer_that_is_not_polled(db: SqliteDb) {
    let fence = db.fence().await;
    let inner = fence.clone();
    let stalls = job("stalls", |ctx| {
        Box::pin(async move {
            let first = ctx.begin().await?;
            // Leaves an idle connection, so that one poll takes the second writer into the queue.
            ctx.read().await?.close().await?;
            let mut second = Box::pin(ctx.begin());
            assert!(second.as_mut().now_or_never().is_none());
            first.commit().await?;
            renewals(&inner, "stalls", 3).await;
            second.await?.commit().await
        })
    });
    fence.run(stalls.ttl(HOUR).renew(Duration::from_millis(50))).await.unwrap();
}
