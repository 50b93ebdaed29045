//! `.direct(options)` also leads the fenced pool past a transaction pooler.

use super::{hooks::assert_fenced, *};

conformance! { on postgres: the_pool_uses_the_direct_options }

async fn the_pool_uses_the_direct_options(db: PostgresDb) {
    create_table(&db).await;
    let builder = |pool| db.builder(pool).direct(db.direct("direct"));
    let fence = Service::new(PoolOptions::new(), db.through_pgbouncer(""), builder).await;
    assert_fenced(&db, &fence, LEASE).await;
    let a = fence.owner(LEASE).await.unwrap();
    let name = through::<PostgresDb>(&a.pool(), "SHOW application_name").await.unwrap().text();
    assert_eq!(name.as_deref(), Some("direct"));
}
