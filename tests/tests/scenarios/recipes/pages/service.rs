//! The code of `service.md` and `production.md`. This file supplies what they leave to the reader.

use fence_runtime::testing::{Point, takeover};
use fence_tests::{
    app::eventually,
    parked::HOUR,
    servers::{PostgresDb, TestDb, postgres},
    stepper::Gate,
    users::{drop_user, new_user, url_as},
};
use sqlx::PgConnection;

use super::scheduled::{FIRST_DAY, SECOND_DAY, run_two_days};
use crate::recipes::service::{Service, integers};

include!("shown/service.rs");

mod production {
    include!("shown/production.rs");

    pub async fn build(pool: PgPool) -> Result<Fence<Postgres>, fence_runtime::Error> {
        build_fence(pool).await
    }
}

#[test]
fn the_tested_code_is_the_printed_text() {
    let page = include_str!("../../../../../fence-runtime/docs/service.md");
    let blocks = page.split("```").filter(|block| block.starts_with("rust"));
    // `tests/drivers` runs the job for sqlx 0.8.
    let blocks = blocks.filter(|block| !block.contains("sqlx09"));
    let printed = Vec::from_iter(blocks.map(|block| block.split_once('\n').unwrap().1));
    let (_, tested) = include_str!("shown/service.rs").split_once("\n\n").unwrap();
    assert_eq!(printed.join("\n"), tested);
}

// The existing job

/// Reports this stock for the products `a`, `b` and `c`.
#[derive(Clone)]
struct Warehouse(i64);

impl Warehouse {
    fn with_stock(_skus: [&str; 3], stock: i64) -> Self {
        Self(stock)
    }

    fn stock(&self) -> impl Future<Output = Result<Vec<(String, i64)>>> {
        std::future::ready(Ok(Vec::from(["a", "b", "c"].map(|sku| (sku.to_owned(), self.0)))))
    }
}

struct Config {
    sync_interval: Duration,
}

tokio::task_local! {
    static SIGTERM: Gate;
}

async fn serve_requests() -> anyhow::Result<()> {
    SIGTERM.get().stop().await;
    Ok(())
}

const STOCK: &str = "SELECT string_agg(sku || stock, ' ' ORDER BY sku) FROM products";

#[tokio::test]
async fn postgres_the_test_of_the_port_passes() {
    let db = postgres().await;
    db.sql("CREATE TABLE products (sku text PRIMARY KEY, stock bigint)").await;
    the_sync_is_fenced(db.url()).await;
    assert_eq!(db.text(STOCK).await.unwrap(), "a7 b7 c7");
}

/// The stale run has written `a`, and waits for a handler's lock on `b`. Its lease then expires.
#[tokio::test]
async fn postgres_a_stale_sync_does_not_overwrite_newer_figures() {
    let db = postgres().await;
    db.sql("CREATE TABLE products AS SELECT unnest(ARRAY['a', 'b']) AS sku, 0::bigint AS stock")
        .await;
    let mut handler = db.session("handler").await;
    handler.ok("BEGIN; SELECT FROM products WHERE sku = 'b' FOR UPDATE").await;
    let stale = db.fence_as("a").await.start(sync(Warehouse(1), HOUR)).await.unwrap();
    db.view().blocked_as("a").await;
    assert!(db.expire("stock:sync").await);

    let sigterm = Gate::new("SIGTERM");
    let successor = serve(db.pool().clone(), Warehouse(2), Config { sync_interval: HOUR });
    let deploy = async {
        sigterm.reached().await;
        let fence = db.fence().await;
        let lease = "stock:sync".parse().unwrap();
        let has_written = async || {
            // Skips the backoff that follows a crash.
            _ = fence_runtime::testing::make_due(&fence, &lease).await;
            db.text(STOCK).await.unwrap() == "a2 b0"
        };
        eventually("the successor writes", has_written).await;
        handler.ok("COMMIT").await;
        assert!(stale.await.unwrap_err().is_lost());
        sigterm.open();
    };
    let (served, ()) = tokio::join!(SIGTERM.scope(sigterm.clone(), successor), deploy);
    served.unwrap();
    assert_eq!(db.text(STOCK).await.unwrap(), "a2 b2");
}

// The sweep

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
    let handler = cancel_orders(db.pool(), &[501]);
    let point = Point::AfterTransaction(1);
    let (stale, handled) = takeover(&fence, expire_orders(), point, handler).await.unwrap();
    assert!(stale.unwrap_err().is_lost());
    assert_eq!(handled.unwrap(), 1);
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
    #[fenced_job(lease = "events:partitions", every = "1d")]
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

// The period

const BOOKS: &str = "
    CREATE TABLE closings (since timestamptz PRIMARY KEY, until timestamptz, entries int);
    CREATE TABLE entries AS SELECT timestamptz '2027-03-19 00:00Z' AS booked_at";

#[tokio::test]
async fn postgres_a_role_without_ddl_starts_after_the_migration_step() {
    // As `fence migrate` does, this creates the tables without the protection.
    let service = Service::new(postgres().await).await;
    service.advance(4 * HOUR).await;
    let db = &service.db;
    db.sql(BOOKS).await;
    let user = new_user(db, 30).await;
    db.sql(format!(
        "REVOKE CREATE ON SCHEMA public FROM PUBLIC, {user};
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO {user}"
    ))
    .await;
    let pool = PgPool::connect_lazy(&url_as(db, &user, "first")).unwrap();
    let error = production::build(pool.clone()).await.unwrap_err();
    assert!(error.to_string().contains("build this fence once"), "{error}");

    production::build(db.pool().clone()).await.unwrap();
    let fence = production::build(pool.clone()).await.unwrap();
    start_closing(&fence).unwrap();
    let closings = "SELECT count(*) FROM closings";
    eventually("the day is closed", || async { db.int(closings).await == 1 }).await;
    let read_only = fence.read_only_pool().unwrap();
    for (pool, cause) in [(&read_only, "read-only"), (&pool, "needs a fenced transaction")] {
        let error = query("DELETE FROM closings").execute(pool).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    fence.shutdown(HOUR).await;
    drop_user(db, &user).await;
}

#[tokio::test]
async fn postgres_a_rerun_corrects_its_closing() {
    let service = Service::new(postgres().await).await;
    let db = &service.db;
    db.sql(BOOKS).await;
    let ledger = Ledger { pool: service.fence.read_only_pool().unwrap() };
    let book = "INSERT INTO entries VALUES ('2027-03-19 23:59:59Z'), ('2027-03-20 00:00Z')";
    run_two_days(&service, "closings", book, || close_books(ledger.clone())).await;
    let closings = "SELECT extract(epoch FROM since)::bigint, entries FROM closings ORDER BY 1";
    assert_eq!(integers(db, closings).await, [[FIRST_DAY, 2], [SECOND_DAY, 1]]);
}

// The loop

struct Indexer {
    feed: Feed,
    pool: PgPool,
}

/// Has the events 1 to 3, and returns one at a time.
struct Feed;

struct Page {
    events: Vec<i64>,
    cursor: i64,
}

impl Feed {
    fn after(&self, cursor: i64) -> impl Future<Output = anyhow::Result<Page>> {
        let events = Vec::from_iter((cursor < 3).then_some(cursor + 1));
        std::future::ready(Ok(Page { events, cursor: (cursor + 1).min(3) }))
    }
}

async fn load_cursor(pool: &PgPool) -> sqlx::Result<i64> {
    query_scalar("SELECT position FROM cursors").fetch_one(pool).await
}

async fn insert_events(db: &mut PgConnection, events: &[i64]) -> sqlx::Result<()> {
    query("INSERT INTO events SELECT unnest($1)").bind(events).execute(db).await.map(drop)
}

async fn save_cursor(db: &mut PgConnection, cursor: i64) -> sqlx::Result<()> {
    query("UPDATE cursors SET position = $1").bind(cursor).execute(db).await.map(drop)
}

#[tokio::test]
async fn postgres_the_poller_stores_each_event_once_through_a_takeover() {
    let db = postgres().await;
    db.sql("CREATE TABLE events (id bigint)").await;
    db.sql("CREATE TABLE cursors AS SELECT 0::bigint AS position").await;
    let fence = db.fence().await;
    let successor = db.fence().await;
    let indexer = Arc::new(Indexer { feed: Feed, pool: fence.read_only_pool().unwrap() });
    let take_over = async {
        start_indexer(&successor, indexer.clone());
        let cursor = "SELECT position FROM cursors";
        eventually("the feed is read", || async { db.int(cursor).await == 3 }).await;
    };
    // The stale run has fetched the second event.
    let point = Point::BeforeTransaction(2);
    let (stale, ()) = takeover(&fence, indexer.clone().follow(), point, take_over).await.unwrap();
    assert!(stale.unwrap_err().is_lost());
    assert!(successor.shutdown(HOUR).await.is_empty());
    assert_eq!(integers(&db, "SELECT id FROM events ORDER BY id").await, [[1], [2], [3]]);
}
