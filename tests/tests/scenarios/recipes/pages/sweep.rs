//! The sweep of `transactions.md`.

use fence_runtime::testing::{Point, takeover};
use fence_tests::{
    app::eventually,
    parked::HOUR,
    servers::{PostgresDb, TestDb, postgres},
};
use sqlx::query;

use crate::recipes::service::{Service, integers};

fence_tests_pages::include_example!("transactions#a-sweep");

const CANCELLED: &str = "SELECT count(*) FROM orders WHERE status = 'cancelled'";
/// The number of orders that each transaction has cancelled. A row's `xmin` is its last writer.
const BATCHES: &str =
    "SELECT count(*) FROM orders WHERE status = 'cancelled' GROUP BY xmin::text ORDER BY min(id)";

/// Orders 1 to 1,200 have expired, in that order, and order 1,201 has not.
async fn add_orders(db: &PostgresDb) {
    let orders = "
        CREATE TABLE orders AS
        SELECT id::bigint, 'open' AS status, now() + (id - 1200.5) * interval '1 day' AS expires_at
        FROM generate_series(1, 1201) AS id";
    db.sql(orders).await;
}

#[tokio::test]
async fn postgres_a_stale_sweep_writes_no_further_batch() {
    let db = postgres().await;
    add_orders(&db).await;
    let fence = db.fence().await;
    let handler = query("UPDATE orders SET status = 'cancelled' WHERE id = 501").execute(db.pool());
    let point = Point::AfterTransaction(1);
    let (stale, handled) = takeover(&fence, expire_orders(), point, handler).await.unwrap();
    assert!(stale.unwrap_err().is_lost());
    assert_eq!(handled.unwrap().rows_affected(), 1);
    assert_eq!(integers(&db, BATCHES).await, [[500], [1]]);

    fence.run(expire_orders()).await.unwrap();
    assert_eq!(integers(&db, BATCHES).await, [[500], [1], [500], [199]]);
}

#[tokio::test]
async fn postgres_the_sweep_spares_an_order_that_a_handler_extends_meanwhile() {
    let service = Service::new(postgres().await).await;
    add_orders(&service.db).await;
    let extend = "UPDATE orders SET expires_at = 'infinity' WHERE id = 7";
    service.run_against(extend, expire_orders).await;
    let open = "SELECT id FROM orders WHERE status = 'open' ORDER BY id";
    assert_eq!(integers(&service.db, open).await, [[7], [1201]]);
}

#[tokio::test]
async fn postgres_the_sweep_stops_after_its_batch_and_the_next_replica_continues() {
    let db = postgres().await;
    add_orders(&db).await;
    let mut handler = db.session("handler").await;
    handler.ok("BEGIN; SELECT FROM orders WHERE id = 501 FOR UPDATE").await;
    let fence = db.fence().await;
    fence.scheduler().job(expire_orders).spawn();
    let waits = "SELECT count(*) FROM pg_stat_activity
                 WHERE datname = current_database() AND wait_event = 'transactionid'";
    eventually("the second batch waits", || async { db.int(waits).await == 1 }).await;
    // `join!` polls the shutdown first.
    let (cancelled_jobs, _) = tokio::join!(biased; fence.shutdown(HOUR), handler.ok("COMMIT"));
    assert!(cancelled_jobs.is_empty());
    assert_eq!(db.int(CANCELLED).await, 1000);
    assert_eq!(db.int("SELECT count(*) FROM fenced_job_done").await, 0);
    assert_eq!(db.int("SELECT attempts::bigint FROM fenced_job_work").await, 0, "no backoff");

    db.fence().await.run(expire_orders()).await.unwrap();
    assert_eq!(db.int(CANCELLED).await, 1200);
}

#[tokio::test]
async fn postgres_a_job_without_every_runs_although_the_period_is_done() {
    async fn add_partition(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
        let create = "CREATE TABLE IF NOT EXISTS rest PARTITION OF events DEFAULT";
        ctx.transaction(async |tx| query(create).execute(tx.executor()).await).await?;
        Ok(())
    }
    #[fenced_job(lease = "events:partitions", every = "1d", required = false, delay = "0s")]
    async fn daily(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
        add_partition(ctx).await
    }
    #[fenced_job(lease = "events:partitions", wait = "1m")]
    async fn at_start(ctx: &FenceCtx<Postgres>) -> anyhow::Result<()> {
        add_partition(ctx).await
    }

    let service = Service::new(postgres().await).await;
    service.db.sql("CREATE TABLE events (day date) PARTITION BY RANGE (day)").await;
    for _ in 0..2 {
        assert_eq!(service.try_due(daily).await.succeeded, 1);
        service.db.sql("DROP TABLE rest").await;
        service.fence.run(at_start()).await.unwrap();
        service.db.sql("DROP TABLE rest").await;
        service.advance(24 * HOUR).await;
    }
}
