//! The recipe for a loop that never ends. This file supplies what it leaves to the reader.

use fence_runtime::testing::{Point, takeover};
use fence_tests::{
    app::eventually,
    parked::HOUR,
    servers::{TestDb, postgres},
};
use sqlx::{PgConnection, PgPool, query, query_scalar};

use crate::recipes::service::integers;

include!("../../../../../examples/recipes/poller.rs");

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
