//! The daily closing of `service.md`.

use fence_runtime::{Fence, Protect};
use fence_tests::{
    app::eventually,
    parked::HOUR,
    servers::{TestDb, postgres},
    users::{drop_user, new_user, url_as},
};
use sqlx::{PgPool, query};

use super::scheduled::{FIRST_DAY, SECOND_DAY, run_two_days};
use crate::recipes::service::{Service, integers};

fence_tests_pages::include_example!("service#a-write-that-must-happen-once");

const BOOKS: &str = "
    CREATE TABLE closings (since timestamptz PRIMARY KEY, entries int);
    CREATE TABLE entries AS SELECT timestamptz '2027-03-19 00:00Z' AS booked_at";

async fn build_protected(pool: PgPool) -> Result<Fence<Postgres>, fence_runtime::Error> {
    let closings = Protect::table("closings").lease("ledger:closing");
    Fence::builder(pool).protect(closings).migrate().build().await
}

#[tokio::test]
async fn postgres_a_role_without_ddl_starts_after_the_migration_step() {
    // As `fence migrate` does, this creates the tables without the protection.
    let service = Service::new(postgres().await).await;
    service.register(close_books).await;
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
    let error = build_protected(pool.clone()).await.unwrap_err();
    assert!(error.to_string().contains("build this fence once"), "{error}");

    build_protected(db.pool().clone()).await.unwrap();
    let fence = build_protected(pool.clone()).await.unwrap();
    fence.scheduler().job(close_books).spawn();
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
    let book = "INSERT INTO entries VALUES ('2027-03-19 23:59:59Z'), ('2027-03-20 00:00Z')";
    run_two_days(&service, "closings", book, close_books).await;
    let closings = "SELECT extract(epoch FROM since)::bigint, entries FROM closings ORDER BY 1";
    assert_eq!(integers(db, closings).await, [[FIRST_DAY, 2], [SECOND_DAY, 1]]);
}
