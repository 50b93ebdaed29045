//! The examples `outbox` and `mailing`, which make one call for each row.

use fence_runtime::{FencedJob, Lease};
use fence_tests::{app::eventually, conformance, parked::HOUR};

use crate::recipes::{
    dialect::translate,
    handler::Handler,
    jobs::Jobs,
    provider::{PANICS, Provider, REFUSED, UNAVAILABLE},
    service::integers,
};

conformance! { on postgres, sqlite, mysql, mariadb:
    the_outbox_delivers_each_row_once,
    the_outbox_continues_after_a_refusal,
    the_mailing_delivers_each_row_once,
    the_mailing_survives_a_panic_and_reopens_no_cancelled_row,
}

/// The table in which the service stores its messages.
struct Queue {
    table: &'static str,
    /// The column with the message, which is a number.
    column: &'static str,
    count_open: &'static str,
}

impl Queue {
    fn insert(&self, message: i64) -> String {
        format!("INSERT INTO {} ({}) VALUES ('{message}')", self.table, self.column)
    }

    /// Deletes by ID, because on InnoDB a scan would wait for other handlers' rows.
    async fn delete<D: Jobs>(&self, db: &D, message: i64) {
        let Self { table, column, .. } = self;
        let id = db.int(format!("SELECT id FROM {table} WHERE {column} = '{message}'")).await;
        db.sql(format!("DELETE FROM {table} WHERE id = {id}")).await;
    }
}

async fn the_outbox_delivers_each_row_once<D: Jobs>(db: D) {
    db.sql(translate::<D::Db>(D::OUTBOX_TABLES)).await;
    let count_open = "SELECT count(*) FROM outbox";
    let queue = Queue { table: "outbox", column: "order_id", count_open };
    let provider = Provider::default();
    assert_delivers_once(&db, &queue, &provider, || D::relay(&provider)).await;
}

async fn the_outbox_continues_after_a_refusal<D: Jobs>(db: D) {
    db.sql(translate::<D::Db>(D::OUTBOX_TABLES)).await;
    db.sql(format!("INSERT INTO outbox (order_id) VALUES ({REFUSED}), (1), ({UNAVAILABLE})")).await;
    let provider = Provider::default();
    let result = db.fence().await.run(D::relay(&provider)).await;
    assert!(result.is_err(), "the last event fails the run");

    assert_eq!(provider.delivered(), [1]);
    let refused = "SELECT order_id FROM outbox WHERE refusal = 'no such order'";
    assert_eq!(integers(&db, refused).await, [[REFUSED]]);
    let open = "SELECT order_id FROM outbox WHERE refusal IS NULL";
    assert_eq!(integers(&db, open).await, [[UNAVAILABLE]]);
}

async fn the_mailing_delivers_each_row_once<D: Jobs>(db: D) {
    db.sql(translate::<D::Db>(D::MAILING_TABLES)).await;
    let count_open = "SELECT count(*) FROM deliveries WHERE status <> 'sent'";
    let queue = Queue { table: "deliveries", column: "address", count_open };
    let provider = Provider::default();
    assert_delivers_once(&db, &queue, &provider, || D::deliver(&provider)).await;
}

async fn the_mailing_survives_a_panic_and_reopens_no_cancelled_row<D: Jobs>(db: D) {
    db.sql(translate::<D::Db>(D::MAILING_TABLES)).await;
    db.sql(format!(
        "INSERT INTO deliveries (address) VALUES ('1'), ('{UNAVAILABLE}'), ('{PANICS}'), ('2'),
             ('{REFUSED}')"
    ))
    .await;
    let provider = Provider::default();
    let response = provider.hold(UNAVAILABLE);
    let fence = db.fence().await;
    let cancel = async {
        response.reached().await;
        db.sql("UPDATE deliveries SET status = 'cancelled' WHERE id <= 2").await;
        response.open();
        let open = "SELECT count(*) FROM deliveries WHERE status = 'open'";
        eventually("all rows are closed", || async { db.int(open).await == 0 }).await;
        fence.shutdown(HOUR).await;
    };
    let (result, ()) = tokio::join!(fence.run(D::deliver(&provider)), cancel);
    result.unwrap_or_else(|error| panic!("{error}"));

    for (id, expected) in (1..).zip(["sent", "cancelled", "failed", "sent", "refused"]) {
        let status = db.text(format!("SELECT status FROM deliveries WHERE id = {id}")).await;
        assert_eq!(status.unwrap(), expected, "row {id}");
    }
    let attempts = integers(&db, "SELECT attempts FROM deliveries ORDER BY id").await;
    assert_eq!(attempts, [[1], [0], [2], [1], [1]]);
    assert!(provider.dropped().is_empty(), "no call is repeated");
}

async fn assert_delivers_once<D: Jobs, J: FencedJob<Db = D::Db>>(
    db: &D,
    queue: &Queue,
    provider: &Provider,
    job: impl Fn() -> J,
) {
    let replica = async || db.builder(db.pool().clone()).default_ttl(HOUR).build().await.unwrap();
    let late = Handler::beside_reader(db, queue.insert(1)).await;
    for message in 2..=4 {
        db.sql(queue.insert(message)).await;
    }

    // The first replica never gets the response to its first call, and its lease expires.
    let first = replica().await;
    let response = provider.hold(2);
    let mut dead_run = Box::pin(first.run(job()));
    tokio::select! {
        () = response.reached() => {}
        _ = &mut dead_run => panic!("the job has ended before its first call"),
    }
    assert!(db.expire(job().lease().lease_name().unwrap().as_str()).await);
    queue.delete(db, 3).await;

    // During a call of the second, a new row replaces that call's row, and a deploy begins.
    let second = replica().await;
    let response = provider.hold(4);
    let deploy = async {
        response.reached().await;
        queue.delete(db, 4).await;
        for message in 5..=7 {
            db.sql(queue.insert(message)).await;
        }
        tokio::join!(biased; second.shutdown(HOUR), async { response.open() });
    };
    let (result, ()) = tokio::join!(second.run(job()), deploy);
    result.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(provider.delivered(), [2, 4]);

    // The oldest row commits when the third replica has delivered all the others.
    let third = replica().await;
    let is_idle = || async { db.int(queue.count_open).await == 0 };
    let finish = async {
        eventually("the committed rows are delivered", is_idle).await;
        late.commit(db).await;
        eventually("the late row is delivered", is_idle).await;
        third.shutdown(HOUR).await;
    };
    let (result, ()) = tokio::join!(third.run(job()), finish);
    result.unwrap_or_else(|error| panic!("{error}"));

    assert_eq!(provider.delivered(), [1, 2, 4, 5, 6, 7]);
    assert_eq!(provider.dropped(), [2], "only the call without a response is repeated");
}

/// The rows are due, and lie in the table, in another order than that of their IDs.
#[cfg(feature = "servers")]
#[tokio::test]
async fn postgres_cancelling_all_mails_does_not_deadlock_with_the_job() {
    use fence_tests::servers::{PostgresDb, TestDb, postgres};

    let page = include_str!("../../../../fence-runtime/docs/side_effects.md");
    let cancel_all = page.split("```").find_map(|block| block.strip_prefix("sql\n")).unwrap();
    let db = postgres().await;
    db.sql(translate::<sqlx::Postgres>(PostgresDb::MAILING_TABLES)).await;
    db.sql("INSERT INTO deliveries (address) VALUES ('1'), ('2'), ('3')").await;
    for (id, age) in [(3, 120), (2, 60), (1, 180)] {
        db.sql(format!("UPDATE deliveries SET due_at = due_at - {age} WHERE id = {id}")).await;
    }
    let mut gate = db.session("gate").await;
    gate.ok("BEGIN; SELECT FROM deliveries WHERE id = 2 FOR UPDATE").await;
    let fence = db.fence().await;
    let provider = Provider::default();
    let cancel = async {
        let waiting = "SELECT count(*) FROM pg_stat_activity
                       WHERE datname = current_database() AND wait_event_type = 'Lock'";
        eventually("the job waits at row 2", || async { db.int(waiting).await == 1 }).await;
        gate.ok("SELECT FROM deliveries WHERE id = 3 FOR UPDATE NOWAIT").await;

        let mut handler = db.session("handler").await;
        let mut cancel = handler.start(cancel_all);
        cancel.blocked().await;
        gate.ok("COMMIT").await;
        assert_eq!(cancel.ok().await.rows, 0);
        fence.shutdown(HOUR).await;
    };
    let (result, ()) = tokio::join!(fence.run(PostgresDb::deliver(&provider)), cancel);
    result.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(db.int("SELECT count(*) FROM deliveries WHERE status = 'sent'").await, 3);
}
