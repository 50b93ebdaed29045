//! On MySQL and MariaDB, no retry repeats what a step's own SQL has committed.

mod keywords;
mod recipe;

use fence_runtime::{Fence, Work, testing::make_due};
use fence_tests::{conformance, jobs::job, parked::HOUR, servers::InnoDb, stepper::Task};
use sea_orm::ConnectionTrait;
use sqlx::{Executor, MySql, pool::PoolOptions};

use super::*;

conformance! { on mysql, mariadb:
    a_refused_statement_leaves_no_copy,
    an_unseen_commit_leaves_one_copy,
    a_deadlock_is_retried,
    with_receipts_an_ignored_deadlock_is_retried,
    ddl_on_a_pool_beside_a_step_moves_the_rows,
}

const SCHEMA: &str = "
    CREATE TABLE events (id int PRIMARY KEY); INSERT INTO events VALUES (1);
    CREATE TABLE archive (id int); CREATE TABLE other (n int);
    CREATE PROCEDURE begins() BEGIN START TRANSACTION; INSERT INTO other VALUES (1); END;
    CREATE PROCEDURE commits() BEGIN CALL begins(); COMMIT; END;
    CREATE PROCEDURE undoes() BEGIN CALL begins(); ROLLBACK; END;
    CREATE PROCEDURE creates() CREATE TABLE t (n int);
    CREATE PROCEDURE truncates() BEGIN
        DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END;
        TRUNCATE events;
    END;
    CREATE PROCEDURE handles_errors() SQL SECURITY INVOKER BEGIN
        DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END;
        DELETE FROM events;
    END";
const COPIES: &str = "SELECT COUNT(*) FROM archive";

#[derive(Clone, Copy, Debug)]
enum Route {
    Executor,
    Orm,
    Connection,
    Savepoint,
    OwnSavepoint,
}

/// A step that archives a row, runs `sql`, and fails.
async fn archive(ctx: &Ctx<InnoDb>, route: Route, sql: &'static str) -> anyhow::Result<()> {
    let step = ctx.step("archive", async |tx| {
        tx.executor().execute("INSERT INTO archive VALUES (1)").await?;
        match route {
            Route::Executor => _ = tx.executor().execute(sql).await?,
            Route::Orm => _ = tx.orm().execute_unprepared(sql).await?,
            Route::Connection => _ = tx.connection().execute(sql).await?,
            Route::Savepoint => _ = tx.with_transaction(async |it| it.execute(sql).await).await?,
            Route::OwnSavepoint => {
                _ = tx.savepoint(async |it| it.executor().execute(sql).await).await?
            }
        }
        anyhow::bail!("a later part of the step has failed")
    });
    step.await
}

/// Makes up to four attempts, and returns the stored outcome.
async fn retry(db: &InnoDb, fence: &Fence<MySql>, route: Route, sql: &'static str) -> String {
    db.sql("DELETE FROM archive").await;
    let lease = fence_tests::log::lease("archive");
    for _ in 0..4 {
        let name = lease.clone();
        let work = move || {
            job(&name, move |ctx| Box::pin(archive(ctx, route, sql)))
                .ttl(HOUR)
                .work(Work::once("it"))
        };
        fence.scheduler().job(work).run_due().await.unwrap();
        make_due(fence, &lease.parse().unwrap()).await.unwrap();
    }
    let outcome = format!("SELECT outcome FROM fenced_job_leases WHERE lease_name = '{lease}'");
    db.text(outcome).await.unwrap()
}

async fn a_refused_statement_leaves_no_copy(db: InnoDb) {
    db.sql(SCHEMA).await;
    let fence = db.fence().await;
    for sql in [
        "TRUNCATE events",
        "CREATE TABLE t (n int)",
        "COMMIT",
        "ANALYZE TABLE events",
        "DROP TABLE t",
    ] {
        for route in [Route::Executor, Route::Orm] {
            let outcome = retry(&db, &fence, route, sql).await;
            assert_eq!(db.int(COPIES).await, 0, "{route:?} {sql}");
            assert!(outcome.contains(sql.split(' ').next().unwrap()), "{outcome}");
        }
    }
}

async fn an_unseen_commit_leaves_one_copy(db: InnoDb) {
    db.sql(SCHEMA).await;
    let fence = db.fence().await;
    let with_receipts = db.builder(db.pool().clone()).receipts().build().await.unwrap();
    for (fence, route, sql) in [
        (&fence, Route::Executor, "CALL begins()"),
        (&fence, Route::Executor, "CALL commits()"),
        (&fence, Route::Executor, "CALL undoes()"),
        (&fence, Route::Executor, "CALL truncates()"),
        (&fence, Route::Executor, "CALL creates()"),
        (&fence, Route::Connection, "TRUNCATE events"),
        (&fence, Route::Connection, "SET autocommit = 1"),
        (&fence, Route::Savepoint, "TRUNCATE events"),
        (&fence, Route::Savepoint, "CALL commits()"),
        (&fence, Route::OwnSavepoint, "CALL truncates()"),
        (&with_receipts, Route::Connection, "COMMIT AND CHAIN"),
    ] {
        let outcome = retry(&db, fence, route, sql).await;
        assert_eq!(db.int(COPIES).await, 1, "{route:?} {sql}: {outcome}");
        assert!(outcome.starts_with("unknown"), "{outcome}");
    }
}

/// The connection has run a hook's transaction, a read and an early commit before each deadlock.
/// All rounds run the same work, so a round cannot start if the one before has given it up.
async fn a_deadlock_is_retried(db: InnoDb) {
    db.sql(SCHEMA).await;
    let pool = PoolOptions::<MySql>::new()
        .after_connect(|conn, _| Box::pin(async { conn.execute("BEGIN; COMMIT").await.map(drop) }));
    let builder = db.builder(pool.connect_lazy_with(db.options("a")));
    let fence = builder.fenced_connections(1).build().await.unwrap();
    let mut other = db.session("other").await;
    for (route, sql) in [
        (Route::Executor, "DELETE FROM events"),
        (Route::Savepoint, "DELETE FROM events"),
        (Route::OwnSavepoint, "DELETE FROM events"),
        (Route::Executor, "CALL handles_errors()"),
    ] {
        retry(&db, &fence, Route::Executor, "CALL begins()").await;
        // InnoDB rolls back the transaction that has written less.
        let many = ["(1)"; 50].join(",");
        other.ok(format!("BEGIN; INSERT INTO other VALUES {many}; DELETE FROM events")).await;
        let victim = job("victim", move |ctx| {
            Box::pin(async move {
                ctx.read().await?.close().await?;
                archive(ctx, route, sql).await
            })
        });
        let run = fence.run(victim.ttl(HOUR).work(Work::once("it")));
        let run = Task::start("a", db.view(), run);
        run.blocked().await;
        other.ok("DELETE FROM archive; ROLLBACK").await;
        let error = run.done().await.unwrap_err();
        assert!(matches!(error, fence_runtime::RunError::Job(_)), "{route:?} {sql}: {error}");
        assert!(error.to_string().contains("Deadlock"), "{error}");
    }
}

async fn with_receipts_an_ignored_deadlock_is_retried(db: InnoDb) {
    db.sql(SCHEMA).await;
    let fence = db.builder(db.pool_as("a", 2)).receipts().build().await.unwrap();
    let victim = |uses_savepoint: bool| {
        let victim = job("victim", move |ctx: &Ctx<InnoDb>| {
            Box::pin(ctx.step("archive", async move |tx| {
                tx.executor().execute("INSERT INTO archive VALUES (1)").await?;
                let delete = "DELETE FROM events";
                if uses_savepoint {
                    _ = tx.savepoint(async |it| it.executor().execute(delete).await).await;
                } else {
                    _ = tx.executor().execute(delete).await;
                }
                anyhow::Ok(())
            }))
        });
        fence.run(victim.ttl(HOUR).work(Work::once("it")))
    };
    let mut other = db.session("other").await;
    for uses_savepoint in [false, true] {
        let many = ["(1)"; 50].join(",");
        other.ok(format!("BEGIN; INSERT INTO other VALUES {many}; DELETE FROM events")).await;
        let run = Task::start("a", db.view(), victim(uses_savepoint));
        run.blocked().await;
        other.ok("DELETE FROM archive; ROLLBACK").await;
        let error = run.done().await.unwrap_err();
        assert!(!error.is_unknown() && error.to_string().contains("not committed"), "{error}");
    }
    victim(false).await.unwrap();
    assert_eq!(db.int(COPIES).await, 1);
}

async fn ddl_on_a_pool_beside_a_step_moves_the_rows(db: InnoDb) {
    db.sql("CREATE TABLE events (id int PRIMARY KEY); INSERT INTO events VALUES (1), (2)").await;
    let archive = recipe::Archive { pool: db.pool().clone() };
    let fence = db.fence().await;
    fence.run(recipe::archive_events(&archive)).await.unwrap();
    assert_eq!(db.int(COPIES).await, 2);
    assert_eq!(db.int("SELECT COUNT(*) FROM events").await, 0);
}
