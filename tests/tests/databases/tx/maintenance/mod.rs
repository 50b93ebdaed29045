//! The manual's recipe for statements that cannot run in a transaction.

mod recipe;

use fence_runtime::Protect;
use fence_tests::{
    conformance,
    servers::{PostgresDb, TestDb},
};

conformance! { on postgres, pgbouncer: it_vacuums_and_replaces_an_invalid_index }

#[test]
fn the_manual_has_the_recipe() {
    let recipe = include_str!("recipe.rs");
    let page = include_str!("../../../../../fence-runtime/docs/api/FencedTx.md");
    assert!(page.contains(recipe));
    assert!(!recipe.contains("unfenced"), "that word turns the macro's checks off");
}

async fn it_vacuums_and_replaces_an_invalid_index(db: PostgresDb) {
    db.sql("CREATE TABLE events AS SELECT 1 AS kind FROM generate_series(1, 2)").await;
    db.try_sql("CREATE UNIQUE INDEX CONCURRENTLY events_kind ON events (kind)").await.unwrap_err();
    let is_valid =
        "SELECT indisvalid::int FROM pg_index WHERE indexrelid = 'events_kind'::regclass";
    assert_eq!(db.int(is_valid).await, 0);

    let protection = Protect::table("events").lease("events:import");
    let fence = db.builder(db.pool().clone()).protect(protection).build().await.unwrap();
    fence.run(recipe::maintain(&recipe::Maintenance { pool: db.pool().clone() })).await.unwrap();
    assert_eq!(db.int(is_valid).await, 1);
    assert_eq!(db.int("SELECT count(*) FROM pg_stats WHERE tablename = 'events'").await, 1);
}
