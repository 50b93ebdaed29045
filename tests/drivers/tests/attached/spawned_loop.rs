//! The recipe for a helper that spawns a loop: the loop ends with its job.

use fence_runtime::sqlx::{self, PgPool, Postgres, postgres::PgPoolOptions};
use fence_tests::app::eventually;
use tokio::task::JoinHandle;

use super::*;

fence_tests_pages::include_example!("fenced_pool#a-helper-that-spawns-a-loop");

conformance! { on postgres: a_lost_lease_and_a_shutdown_abort_the_loop }

/// How many loops exist.
static LOOPS: AtomicI64 = AtomicI64::new(0);

struct Running;

impl Drop for Running {
    fn drop(&mut self) {
        LOOPS.fetch_sub(1, Relaxed);
    }
}

/// The loop ignores its errors, so only an abort ends it.
fn spawn_relay(pool: PgPool) -> JoinHandle<()> {
    tokio::spawn(async move {
        LOOPS.fetch_add(1, Relaxed);
        let _running = Running;
        loop {
            _ = sqlx::query("SELECT 1").execute(&pool).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
}

async fn a_lost_lease_and_a_shutdown_abort_the_loop(db: PostgresDb) {
    let pool = PgPoolOptions::new().connect_lazy_with(db.options("a"));
    let fence = db.builder(pool).build().await.unwrap();
    let stale = fence.start(relay()).await.unwrap();
    eventually("the loop runs", async || LOOPS.load(Relaxed) == 1).await;
    db.expire("outbox:relay").await;
    let successor = PoolOwner::start(&db.fence_as("b").await, "outbox:relay").await.unwrap();
    assert!(stale.await.unwrap_err().is_lost());
    eventually("the loop is aborted", async || LOOPS.load(Relaxed) == 0).await;
    successor.end().await.unwrap();

    fence.scheduler().continuous(relay).spawn();
    eventually("the loop runs again", async || LOOPS.load(Relaxed) == 1).await;
    assert!(within("the shutdown", fence.shutdown(Duration::from_secs(3600))).await.is_empty());
    eventually("the loop is aborted", async || LOOPS.load(Relaxed) == 0).await;
}
