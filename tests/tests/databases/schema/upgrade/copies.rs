//! Tables that were restored, renamed or moved.

use std::time::Duration;

use fence_runtime::{Work, migrate};
use fence_tests::{
    conformance,
    jobs::token_of,
    servers::{PostgresDb, TestDb},
};
use sqlx::Postgres;

use super::{
    assert_continues, assert_migrated, assert_rejected, builder, fixture, load, load_migrated,
    schema,
};

conformance! { on postgres, mysql, mariadb: the_manual_moves_a_service_to_another_schema }

mod restored {
    fence_tests::conformance! { on mysql, mariadb: a_dump_opens_under_another_name }
    use super::a_dump_opens_under_another_name;
}

mod routines {
    fence_tests::conformance! { on postgres:
        a_renamed_schema_is_rejected_and_repaired,
        bare_table_names_must_resolve_to_the_same_schema,
    }
    use super::{
        a_renamed_schema_is_rejected_and_repaired, bare_table_names_must_resolve_to_the_same_schema,
    };
}

async fn a_dump_opens_under_another_name<D: TestDb>(db: D) {
    db.sql(fixture::<D::Db>(2)).await;
    assert_continues(&db, &builder(&db).migrate().build().await.unwrap(), 2).await;
    assert_migrated(&db).await;
}

async fn a_renamed_schema_is_rejected_and_repaired(db: PostgresDb) {
    load_migrated(&db, 2).await;
    db.sql("ALTER SCHEMA public RENAME TO \"Copy ü-1\"; CREATE SCHEMA public").await;
    load_migrated(&db, 2).await;
    let copy = || builder(&db).schema("Copy ü-1");
    assert_rejected(copy(), "uses \"public\".fenced_job_").await;
    // Each does the same new work once.
    assert_continues(&db, &builder(&db).build().await.unwrap(), 2).await;
    assert_continues(&db, &copy().migrate().build().await.unwrap(), 2).await;
}

/// The migration files, applied as they are. The records match, so only the routines show it.
async fn bare_table_names_must_resolve_to_the_same_schema(db: PostgresDb) {
    load(&db, 2).await;
    let other = || builder(&db).schema("b").second_fence();
    other().migrate().build().await.unwrap();
    let bare = migrate::steps::<Postgres>(None, "").unwrap().remove(0).sql;
    db.sql(format!("SET search_path = b; {bare} RESET search_path")).await;
    assert_rejected(other(), "uses fenced_job_").await;
    for routine in ["begin", "acquire", "release"] {
        db.sql(format!("ALTER ROUTINE b.fence_{routine}_v1 SET search_path = x, b, public")).await;
    }
    other().build().await.unwrap();
    db.sql("ALTER ROUTINE b.fence_acquire_v1 SET search_path = public, b").await;
    assert_rejected(other(), "fence_acquire_v1").await;
    let fence = other().migrate().build().await.unwrap();
    assert_eq!(fence.run(token_of("billing").work(Work::once("2026-11"))).await.unwrap(), 1);
}

async fn the_manual_moves_a_service_to_another_schema<D: TestDb>(db: D) {
    const PAGE: &str = include_str!("../../../../../migrations/moving.md");
    load(&db, 2).await;
    let old = schema(&db).await.unwrap();
    let new = format!("{old}_new");
    let fence = builder(&db).schema(&new).second_fence().migrate().build().await.unwrap();
    // Leases that the new tables already have: behind the old ones, not paused, and ahead.
    for lease in ["crashed:ü", "payouts", "billing", "billing"] {
        fence.run(token_of(lease)).await.unwrap();
    }
    let year = Duration::from_hours(365 * 24);
    let before = builder(&db).history(year).migrate().build().await.unwrap();
    let yearly = || token_of("yearly").work(Work::every(year, Duration::ZERO));
    before.run(yearly()).await.unwrap();
    before.admin().trigger(&"yearly".parse().unwrap(), None, "audit").await.unwrap();
    before.run(fence_tests::jobs::half_done("half")).await.unwrap_err();
    let generations = [("moved", 7, None), ("behind", 7, Some(3)), ("ahead", 3, Some(7))];
    for (lease, in_old, in_new) in generations {
        before.run(token_of(lease).generation(in_old)).await.unwrap();
        if let Some(in_new) = in_new {
            fence.run(token_of(lease).generation(in_new)).await.unwrap();
        }
    }
    let heading = if D::NAME == "postgres" { "-- PostgreSQL" } else { "-- MySQL" };
    let sql = PAGE
        .split("```")
        .find_map(|block| block.strip_prefix("sql\n").filter(|sql| sql.starts_with(heading)));
    db.sql(sql.unwrap().replace("old_home", &old).replace("new_home", &new).repeat(2)).await;
    let tables = ["schedules", "names", "work", "steps", "history"];
    for table in tables.map(|it| format!("fenced_job_{it}")) {
        let rows = async |schema| db.int(format!("SELECT count(*) FROM {schema}.{table}")).await;
        assert_eq!(rows(&new).await, rows(&old).await.max(1), "{table}");
    }
    assert!(fence.run(yearly()).await.unwrap_err().is_done());
    assert_continues(&db, &fence, 2).await;
    assert_eq!(fence.run(token_of("billing")).await.unwrap(), 3);
    for (lease, ..) in generations {
        assert_eq!(fence.generation(&lease.parse().unwrap()).await.unwrap(), Some(7), "{lease}");
    }
    if D::NAME != "postgres" {
        db.sql(format!("DROP DATABASE {new}")).await;
    }
}
