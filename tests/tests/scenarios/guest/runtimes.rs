//! A server with a single-threaded runtime for each worker, as actix-web has.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use sqlx::pool::PoolOptions;
use tokio::{
    runtime::{Builder, Runtime},
    task::spawn_blocking,
};

use super::*;

conformance! { on postgres, mysql, mariadb, sqlite:
    a_started_job_outlives_its_worker,
    eight_workers_share_their_connections,
}

fn worker() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

async fn a_started_job_outlives_its_worker<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    let fence = db.fence().await;
    let finishes_in_grace = job("export", |ctx: &Ctx<D>| {
        Box::pin(async {
            ctx.stopping().await;
            insert::<D>(ctx).await
        })
    });
    let in_handler = fence.clone();
    let handler = spawn_blocking(move || worker().block_on(in_handler.start(finishes_in_grace)));
    let run = handler.await.unwrap().unwrap();
    assert!(fence.shutdown(HOUR).await.is_empty());
    run.await.unwrap();
    assert_eq!(db.int(COUNT).await, 1);
}

async fn eight_workers_share_their_connections<D: TestDb>(db: D) {
    db.sql(ENTRIES).await;
    let opened = Arc::new(AtomicUsize::new(0));
    let counter = opened.clone();
    let pool = PoolOptions::new().after_connect(move |_, _| {
        counter.fetch_add(1, SeqCst);
        Box::pin(async { Ok(()) })
    });
    let fence = db.builder(pool.connect_lazy_with(db.options("a"))).build().await.unwrap();
    opened.store(0, SeqCst);
    // The second set of workers uses connections whose first users have ended.
    let served = spawn_blocking(move || {
        for _ in 0..2 {
            for worker in [(); 8].map(|()| worker()).iter().cycle().take(16) {
                worker.block_on(fence.run(inserts::<D>("job"))).unwrap();
            }
        }
    });
    served.await.unwrap();
    assert_eq!(db.int(COUNT).await, 32);
    assert!(opened.load(SeqCst) <= 8, "{opened:?} connections");
}

#[test]
fn a_job_starts_although_the_fences_runtime_is_idle_or_gone() {
    let builder = worker();
    let db = builder.block_on(fence_tests::servers::sqlite());
    let fence = builder.block_on(db.fence());
    let start = async || within("the start", fence.start(token_of("job"))).await.unwrap().await;
    assert_eq!(worker().block_on(start()).unwrap(), 1);
    drop(builder);
    assert_eq!(worker().block_on(start()).unwrap(), 2);
}
