//! `uninstall`, and `migrate::uninstall_steps`.

mod refusals;

use std::time::Duration;

use fence_runtime::{Error, Fence, Protect, Work, migrate};
use fence_tests::{
    conformance,
    jobs::{half_done, job, token_of},
    servers::TestDb,
    stepper::LIMIT,
};

use crate::support::{fence, fixture};

conformance! { on postgres, sqlite, mysql, mariadb:
    it_says_what_is_lost_and_removes_everything,
    the_printed_sql_removes_the_protections_too,
    the_steps_remove_everything_or_nothing,
    it_continues_after_each_statement,
    it_cleans_up_after_tables_were_dropped_by_hand,
    it_removes_every_format,
    a_fence_with_another_prefix_keeps_working,
}

mod servers {
    use super::*;

    conformance! { on postgres, mysql, mariadb: a_fence_in_another_schema_keeps_working }
}

mod partitions {
    use super::*;

    conformance! { on postgres: it_unprotects_partitions }
}

mod innodb {
    use super::*;

    conformance! { on mysql, mariadb: a_removal_that_has_stopped_is_reported_and_can_be_undone }
}

pub(crate) const LEDGER: &str =
    "CREATE TABLE ledger (id int PRIMARY KEY); INSERT INTO ledger VALUES (1)";

/// Every table, view, index, routine and trigger of the database.
async fn objects<D: TestDb>(db: &D) -> Vec<String> {
    let sql = match D::NAME {
        "sqlite" => "SELECT name FROM sqlite_schema",
        "postgres" => {
            "SELECT relname::text FROM pg_class WHERE oid >= 16384 AND relname NOT LIKE 'pg_toast%'
             UNION ALL SELECT proname::text FROM pg_proc WHERE oid >= 16384
             UNION ALL SELECT tgname::text FROM pg_trigger WHERE NOT tgisinternal"
        }
        _ => {
            "SELECT CAST(TABLE_NAME AS CHAR) FROM information_schema.TABLES
              WHERE TABLE_SCHEMA = DATABASE()
             UNION ALL SELECT CAST(ROUTINE_NAME AS CHAR) FROM information_schema.ROUTINES
              WHERE ROUTINE_SCHEMA = DATABASE()
             UNION ALL SELECT CAST(TRIGGER_NAME AS CHAR) FROM information_schema.TRIGGERS
              WHERE TRIGGER_SCHEMA = DATABASE()"
        }
    };
    let mut names = Vec::from_iter(db.sql(sql).await.values.into_iter().flatten().flatten());
    names.sort();
    names
}

/// Creates the service's own table, and returns the objects from before fence.
async fn own_schema<D: TestDb>(db: &D) -> Vec<String> {
    db.use_routines(true).await;
    db.sql(LEDGER).await;
    objects(db).await
}

fn protection(table: &str) -> Protect {
    Protect::table(table).lease("writer")
}

/// Runs a service that protects `ledger` and adds a row to it, and stops it.
pub(crate) async fn run_service<D: TestDb>(db: &D) {
    let builder = db.builder(db.pool().clone()).history(Duration::from_hours(1));
    let fence = builder.protect(protection("ledger")).build().await.unwrap();
    let next = db.int("SELECT max(id) + 1 FROM ledger").await;
    insert::<D>(&fence, "ledger", next).await;
    fence.run(token_of("nightly").work(Work::once("first"))).await.unwrap();
    fence.run(half_done("steps")).await.unwrap_err();
    fence.shutdown(LIMIT).await;
}

async fn insert<D: TestDb>(fence: &Fence<D::Db>, table: &str, id: i64) {
    let sql = sqlx::AssertSqlSafe(format!("INSERT INTO {table} VALUES ({id})"));
    let write = job::<D::Db, _, Error>("writer", |ctx| {
        Box::pin(ctx.transaction(async |tx| tx.terminal(sqlx::query(sql)).await.map(drop)))
    });
    fence.run(write).await.unwrap();
    fence.released().await;
}

/// Stops at the first error, and uses one transaction, as a migration tool does.
async fn apply_steps<D: TestDb>(db: &D) -> Result<(), String> {
    let steps = migrate::uninstall_steps::<D::Db>(None, "").unwrap();
    let sql = String::from_iter(steps.into_iter().map(|step| step.sql));
    let applied = D::run(&mut db.connect("tool").await, &format!("BEGIN; {sql} COMMIT")).await;
    applied.map(drop).map_err(|error| error.message)
}

async fn it_says_what_is_lost_and_removes_everything<D: TestDb>(db: D) {
    let before = own_schema(&db).await;
    run_service(&db).await;
    // The row that an ended pause leaves is no lease.
    fence(db.url(), "pause --all -m test", 0);
    fence(db.url(), "resume --all -m test", 0);
    let installed = objects(&db).await;
    fence(db.url(), "uninstall", 4).has(&[
        "fencing tokens and pauses: 3",
        "records of finished work: 1",
        "results of steps: 2",
        "ledger, whose rows stay",
        "Stop every replica first",
        "repeats finished work",
        "add --yes",
    ]);
    fence(db.url(), "uninstall --yes --table-prefix other_", 0).has(&["Nothing to remove"]);
    assert_eq!(objects(&db).await, installed);

    fence(db.url(), "uninstall --yes", 0).has(&["Stop every replica first", "Removed"]);
    assert_eq!(objects(&db).await, before);
    db.sql("INSERT INTO ledger VALUES (3)").await;
    assert_eq!(db.int("SELECT count(*) FROM ledger").await, 3);
    assert_eq!(fence(db.url(), "uninstall --json", 0).json()["result"], "unchanged");

    run_service(&db).await;
    assert_eq!(objects(&db).await, installed);
    assert_eq!(db.fence_token("nightly").await, 1);
}

async fn the_printed_sql_removes_the_protections_too<D: TestDb>(db: D) {
    let before = own_schema(&db).await;
    run_service(&db).await;
    let installed = objects(&db).await;
    let printed = fence(db.url(), "uninstall --print", 0);
    printed.has(&["DROP TRIGGER IF EXISTS", "fence_protect_insert"]).lacks("COMMIT");
    assert_eq!(objects(&db).await, installed);
    for _ in 0..2 {
        db.sql(&printed.stdout).await;
        assert_eq!(objects(&db).await, before);
    }
}

async fn the_steps_remove_everything_or_nothing<D: TestDb>(db: D) {
    let before = own_schema(&db).await;
    run_service(&db).await;
    if D::NAME != "postgres" {
        let installed = objects(&db).await;
        let error = apply_steps(&db).await.unwrap_err();
        assert!(error.contains("table ledger is protected"), "{error}");
        assert_eq!(objects(&db).await, installed);
        db.fence().await.run(token_of("a")).await.unwrap();
        fence(db.url(), "protect ledger --lease writer --remove", 0);
    }
    for _ in 0..2 {
        apply_steps(&db).await.unwrap();
        assert_eq!(objects(&db).await, before);
    }
}

/// Each time, a connection runs one more step and is then lost.
async fn it_continues_after_each_statement<D: TestDb>(db: D) {
    let before = own_schema(&db).await;
    for count in 1.. {
        run_service(&db).await;
        let replica = db.fence().await;
        let steps = fence(db.url(), "uninstall --print --json", 0).json()["sql"].clone();
        let steps = Vec::from_iter(steps.as_array().unwrap().iter().map(|it| it.as_str().unwrap()));
        let mut conn = db.connect("command").await;
        D::run(&mut conn, "BEGIN").await.unwrap();
        for sql in &steps[..count - 1] {
            D::run(&mut conn, sql).await.unwrap();
        }
        let (first_half, _) =
            steps[count - 1].split_once(";\nDROP").unwrap_or((steps[count - 1], ""));
        D::run(&mut conn, first_half).await.unwrap();
        sqlx::Connection::close(conn).await.unwrap();

        // The first step changes nothing, and only MySQL and MariaDB commit the others.
        let can_run = D::NAME != "mysql" || count == 1;
        assert_eq!(replica.run(token_of("late")).await.is_ok(), can_run, "after step {count}");
        replica.shutdown(Duration::ZERO).await;
        fence(db.url(), "uninstall --yes", 0);
        assert_eq!(objects(&db).await, before, "after step {count}");
        if count == steps.len() {
            return;
        }
    }
}

async fn it_cleans_up_after_tables_were_dropped_by_hand<D: TestDb>(db: D) {
    let before = own_schema(&db).await;
    run_service(&db).await;
    for name in objects(&db).await.iter().filter(|name| name.starts_with("fenced_job_")) {
        // Some of these are views or indexes.
        _ = db.try_sql(format!("DROP TABLE {name}")).await;
    }
    db.try_sql("INSERT INTO ledger VALUES (3)").await.unwrap_err();
    fence(db.url(), "uninstall --yes", 0).has(&["ledger"]);
    assert_eq!(objects(&db).await, before);
    db.sql("INSERT INTO ledger VALUES (3)").await;
}

async fn it_removes_every_format<D: TestDb>(db: D) {
    for format in 1..=9 {
        let db = db.another().await;
        db.use_routines(true).await;
        db.sql(fixture(format, D::NAME)).await;
        fence(db.url(), "uninstall --yes", 0);
        let left = objects(&db).await;
        assert!(!left.concat().contains("fence"), "format {format}: {left:?}");
    }
}

async fn a_fence_with_another_prefix_keeps_working<D: TestDb>(db: D) {
    for (removed, kept) in [("", "x_"), ("x_", "")] {
        let db = db.another().await;
        own_schema(&db).await;
        db.sql("CREATE TABLE other (id int)").await;
        let builder = |prefix: &str| db.builder(db.pool().clone()).table_prefix(prefix);
        let second = builder(kept).protect(protection("other")).build().await.unwrap();
        let before = objects(&db).await;
        builder(removed).protect(protection("ledger")).build().await.unwrap();

        fence(db.url(), &format!("uninstall --yes --table-prefix={removed}"), 0)
            .lacks("table other");
        assert_eq!(objects(&db).await, before);
        insert::<D>(&second, "other", 1).await;
        db.try_sql("INSERT INTO other VALUES (2)").await.unwrap_err();
    }
}

/// Both protect a table of the current schema.
async fn a_fence_in_another_schema_keeps_working<D: TestDb>(db: D) {
    let elsewhere = db.another().await;
    let (home, jobs) = match D::NAME {
        "postgres" => ("public".to_owned(), "my-public".to_owned()),
        _ => {
            let name = async |db: &D| db.text("SELECT DATABASE()").await.unwrap();
            (name(&db).await, name(&elsewhere).await)
        }
    };
    own_schema(&db).await;
    db.sql("CREATE TABLE other (id int)").await;
    for (removed, kept) in [(&home, &jobs), (&jobs, &home)] {
        let builder = |schema: &str| db.builder(db.pool().clone()).schema(schema).second_fence();
        let second = builder(kept).protect(protection("other")).build().await.unwrap();
        let before = objects(&db).await;
        builder(removed).protect(protection("ledger")).build().await.unwrap();

        fence(db.url(), &format!("uninstall --yes --schema {removed}"), 0).has(&["ledger"]);
        assert_eq!(objects(&db).await, before);
        db.sql("DELETE FROM ledger").await;
        insert::<D>(&second, "other", 1).await;
        db.try_sql("INSERT INTO other VALUES (2)").await.unwrap_err();
        fence(db.url(), &format!("uninstall --yes --schema {kept}"), 0);
    }
}

async fn it_unprotects_partitions<D: TestDb>(db: D) {
    db.sql(
        r#"CREATE TABLE "a ""$fence$" (id int) PARTITION BY LIST (id);
           CREATE TABLE one PARTITION OF "a ""$fence$" FOR VALUES IN (1);
           CREATE TABLE two PARTITION OF "a ""$fence$" FOR VALUES IN (2)"#,
    )
    .await;
    let before = objects(&db).await;
    for by_command in [true, false] {
        db.builder(db.pool().clone()).protect(protection("a \"$fence$")).build().await.unwrap();
        if by_command {
            fence(db.url(), "uninstall --yes", 0);
        } else {
            db.sql(r#"ALTER TABLE "a ""$fence$" DETACH PARTITION two"#).await;
            apply_steps(&db).await.unwrap();
        }
        assert_eq!(objects(&db).await, before);
    }
}

async fn a_removal_that_has_stopped_is_reported_and_can_be_undone<D: TestDb>(db: D) {
    own_schema(&db).await;
    run_service(&db).await;
    let mut reader = db.session("reader").await;
    reader.ok("BEGIN; SELECT * FROM ledger").await;
    fence(db.url(), "uninstall --yes", 3).has(&["kept a table locked", "safe to repeat"]);
    reader.ok("COMMIT").await;

    fence(db.url(), "doctor", 1).has(&["has begun and not finished"]);
    fence(db.url(), "status --check", 3).has(&["has begun and not finished"]);
    let error = db.builder(db.pool().clone()).build().await.unwrap_err().to_string();
    db.sql(error.split_once("yet, run `").unwrap().1.split_once("` and then").unwrap().0).await;
    let finished = db.fence().await.run(token_of("nightly").work(Work::once("first"))).await;
    assert!(finished.unwrap_err().is_done());
    assert_eq!(db.fence().await.run(token_of("nightly")).await.unwrap(), 2);
}
