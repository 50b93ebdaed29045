//! Writes that Citus sends as COPY, which it leaves out of two-phase commit after a read.

use std::sync::Arc;

use fence_runtime::{
    Fence, Fenced, Isolation, Work,
    sqlx::{AssertSqlSafe, ConnectOptions, Executor, PgPool, Postgres, query_scalar},
};
use fence_tests::{app::eventually, citus::Citus, jobs::job, log};
use fence_tests_drivers::pools::sqlx08;
use futures_util::future::try_join_all;
use tokio::sync::Barrier;
use tracing::instrument::WithSubscriber;

use crate::support::{ROLE, ROWS, Route, debit, open, recovering, service_role};

/// fence does not send the COMMIT of a guard.
const ROUTES: [Route; 3] = [Route::Step, Route::Complete, Route::StepOnDriver];

/// Reads, and then writes a row behind the first link.
async fn bulk_insert(citus: &Citus) -> String {
    let account = citus.account_on(0).await;
    format!("{ROWS} WHERE account = {account}; INSERT INTO ledger SELECT unnest(ARRAY[{account}])")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_insert_outlasts_a_lost_commit() {
    let citus = open().await;
    let sql = bulk_insert(&citus).await;
    for builder in [citus.builder(), citus.builder().transaction_pooler()] {
        let fence = builder.migrate().build().await.unwrap();
        for route in ROUTES {
            let lease = log::lease("sum");
            let run = fence.run(route.job(&citus, &lease, &sql, Some("COMMIT")));
            recovering(&citus, &lease, run).await.unwrap();
            assert_eq!(citus.int(ROWS).await, 1, "{route:?}");
            citus.sql("DELETE FROM ledger").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_insert_that_violates_a_deferred_constraint_fails() {
    let citus = open().await;
    citus.sql("ALTER TABLE ledger ADD UNIQUE (account) DEFERRABLE INITIALLY DEFERRED").await;
    citus.sql(debit(&citus, 0).await).await;
    let fence = citus.fence().await;
    let sql = bulk_insert(&citus).await;
    for route in ROUTES {
        let error = fence.run(route.job(&citus, &log::lease("sum"), &sql, None)).await.unwrap_err();
        assert!(error.to_string().contains("duplicate key"), "{route:?}: {error}");
    }
    assert_eq!(citus.int("SELECT count(*) FROM fenced_job_done").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_waits_for_a_late_bulk_insert() {
    let citus = open().await;
    let old = citus.fence().await;
    let lease = log::lease("sum");
    let sql = bulk_insert(&citus).await;
    let run = tokio::spawn(old.run(Route::Step.job(&citus, &lease, &sql, Some("COMMIT"))));
    eventually("the commit", async || citus.links[0].is_severed()).await;
    run.abort();
    old.released().await;
    let pool = citus.pool.clone();
    let count = job(&lease, |_| {
        Box::pin(async move { query_scalar::<_, i64>(ROWS).fetch_one(&pool).await })
    });
    assert_eq!(recovering(&citus, &lease, citus.fence().await.run(count)).await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_that_breaks_while_a_bulk_insert_is_marked_rolls_back() {
    let citus = open().await;
    let fence = citus.fence().await;
    let sql = bulk_insert(&citus).await;
    citus.links[0].deliver();
    for route in ROUTES {
        for command in ["DELETE FROM", "SAVEPOINT"] {
            let lease = log::lease("sum");
            let error =
                fence.run(route.job(&citus, &lease, &sql, Some(command))).await.unwrap_err();
            assert!(error.to_string().contains("nothing was written"), "{route:?}: {error}");
        }
    }
    assert_eq!(citus.int("SELECT count(*) FROM fenced_job_steps").await, 0);
    assert_eq!(citus.int(ROWS).await, 0);
}

/// An ordinary DELETE on all shards, or on a reference table, would make these jobs deadlock.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_copies_commit_in_two_phases() {
    let citus = open().await;
    citus.sql("CREATE TABLE rates (account int); SELECT create_reference_table('rates')").await;
    let fence = citus.fence().await;
    let written = Arc::new(Barrier::new(3));
    for table in ["ledger", "rates"] {
        let runs = ["a", "b", "c"].map(|lease| {
            let written = written.clone();
            let copies = job(log::lease(lease), move |ctx| {
                Box::pin(ctx.step("copy", async move |tx| {
                    tx.executor().execute(AssertSqlSafe(format!("TABLE {table}"))).await?;
                    let sql = format!("COPY {table} (account) FROM STDIN");
                    let conn: &mut fence_runtime::sqlx::PgConnection = tx.connection();
                    let mut copy = conn.copy_in_raw(&sql).await?;
                    copy.send(&b"1\n2\n"[..]).await?;
                    copy.finish().await?;
                    written.wait().await;
                    anyhow::Ok(())
                }))
            });
            fence.run(copies.work(Work::once("it")))
        });
        citus.record();
        try_join_all(runs).await.unwrap();
        assert_eq!(citus.unprepared_writes(), [""; 0]);
    }
    assert_eq!(citus.int(ROWS).await, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_rejects_delete_commits_with_a_warning() {
    let citus = open().await;
    let pool = PgPool::connect_lazy_with(service_role(&citus).await);
    citus.sql(format!("REVOKE DELETE ON ledger FROM {ROLE}")).await;
    let fence = Fence::builder(pool).build().await.unwrap();
    let run = async |sql: &str| {
        let lease = log::lease("sum");
        citus.record();
        fence.run(Route::Step.job(&citus, &lease, sql, None)).await.unwrap();
        let mut lines = log::about(&lease).into_iter().map(|line| line.message);
        (citus.unprepared_writes().len(), lines.find(|it| it.contains("two-phase")))
    };
    assert_eq!(run(&debit(&citus, 0).await).await, (0, None));

    let sql = bulk_insert(&citus).await;
    let warning = run(&sql).await.1.unwrap();
    assert!(warning.contains("table ledger") && warning.contains("DELETE"), "{warning}");
    assert_eq!(run(&sql).await, (1, None));
    assert_eq!(run(&format!("{sql} ON CONFLICT DO NOTHING")).await.0, 0);
    citus.sql(format!("GRANT DELETE ON ledger TO {ROLE}")).await;
    assert_eq!(run(&sql).await, (0, None));

    // The insert locks the shard of `kinds`, on which the role lacks DELETE.
    citus
        .sql("CREATE TABLE kinds (id int PRIMARY KEY); SELECT create_reference_table('kinds')")
        .await;
    citus.sql("CREATE TABLE rates (id int REFERENCES kinds)").await;
    citus
        .sql(format!("SELECT create_reference_table('rates'); GRANT ALL ON rates TO {ROLE}"))
        .await;
    citus.sql(format!("GRANT SELECT, INSERT, UPDATE ON kinds TO {ROLE}")).await;
    assert_eq!(run("INSERT INTO rates VALUES (NULL)").await, (0, None));

    let mut owner = citus.pool.acquire().await.unwrap();
    for sql in [
        "SET citus.enable_unsafe_triggers = on",
        "CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no''; END'",
        "CREATE TRIGGER reject BEFORE DELETE ON ledger EXECUTE FUNCTION reject()",
    ] {
        owner.execute(sql).await.unwrap();
    }
    assert!(run(&sql).await.1.unwrap().contains("statement trigger"));
    owner.execute("DROP TRIGGER reject ON ledger").await.unwrap();

    citus.sql("CREATE PUBLICATION listed FOR TABLE ledger").await;
    assert_eq!(run(&sql).await, (0, None));
    citus.sql("CREATE PUBLICATION everything FOR ALL TABLES").await;
    assert!(run(&sql).await.1.unwrap().contains("replica identity"));
    assert_eq!(citus.int(ROWS).await, 8);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_driver_gets_the_warning_from_the_server() {
    let citus = open().await;
    let url = service_role(&citus).await.to_url_lossy();
    citus.sql(format!("REVOKE DELETE ON ledger FROM {ROLE}")).await;
    let db = Fenced::new(sqlx::PgPool::connect_lazy(url.as_str()).unwrap());
    let sql = bulk_insert(&citus).await;
    let work = job("sum", move |ctx| {
        Box::pin(async move {
            ctx.on(&db).complete(async |tx| sqlx08::send(tx.connection(), &sql).await).await
        })
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).finish();
    citus.fence().await.run(work).with_subscriber(subscriber).await.unwrap();
    let logged = std::fs::read_to_string(file.path()).unwrap();
    assert!(logged.contains("DELETE to table ledger"), "{logged}");
    assert_eq!(citus.int(ROWS).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_inserts_do_not_conflict_at_serializable() {
    let citus = open().await;
    citus.sql(format!("{}; ANALYZE ledger", debit(&citus, 0).await)).await;
    let fence = citus.builder().isolation(Isolation::Serializable).migrate().build().await.unwrap();
    let both = job::<Postgres, _, _>("sum", |ctx| {
        Box::pin(async move {
            let mut open = [ctx.begin().await?, ctx.begin().await?];
            for tx in &mut open {
                tx.executor().execute("INSERT INTO ledger SELECT generate_series(1, 9)").await?;
            }
            for tx in open {
                tx.commit().await?;
            }
            anyhow::Ok(())
        })
    });
    fence.run(both).await.unwrap();
    assert_eq!(citus.int(ROWS).await, 19);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_insert_into_a_columnar_table_commits_in_two_phases() {
    let citus = open().await;
    citus.sql("CREATE EXTENSION IF NOT EXISTS citus_columnar").await;
    citus.sql("SELECT alter_table_set_access_method('ledger', 'columnar')").await;
    let fence = citus.fence().await;
    citus.record();
    let sql = bulk_insert(&citus).await;
    for route in ROUTES {
        fence.run(route.job(&citus, &log::lease("sum"), &sql, None)).await.unwrap();
    }
    assert_eq!(citus.unprepared_writes(), [""; 0]);
    assert_eq!(citus.int(ROWS).await, 3);
}
